// A hash and a Lua script with ioredis.
//
// REDIS_URL=redis://127.0.0.1:6379 node stock.mjs

import Redis from 'ioredis';

// A command that was sent before a connection broke may have been carried out, so it must not be sent again.
const client = new Redis(process.env.REDIS_URL, { autoResendUnfulfilledCommands: false });

client.defineCommand('reserve', {
  numberOfKeys: 1,
  lua: `if tonumber(redis.call('HGET', KEYS[1], 'left')) < tonumber(ARGV[1]) then return 0 end
        redis.call('HINCRBY', KEYS[1], 'left', -ARGV[1])
        return 1`,
});

await client.hset('stock:tea', { name: 'Tea', left: 5 });
console.log('reserved:', await client.reserve('stock:tea', 3), await client.reserve('stock:tea', 3));
console.log('left:', await client.hget('stock:tea', 'left'));
await client.quit();
