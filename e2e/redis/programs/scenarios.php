<?php
// Uses a PHP library as its manual does: scenarios.php NAME, with REDIS_URL set.

use Symfony\Component\Cache\Adapter\{RedisAdapter, RedisTagAwareAdapter};
use Symfony\Component\Lock\{LockFactory, Store\RedisStore};

function check($found, $expected): void
{
    if ($found !== $expected) {
        throw new Exception('expected ' . json_encode($expected) . ', found ' . json_encode($found));
    }
}

function server(): array
{
    $url = parse_url(getenv('REDIS_URL'));
    $scheme = $url['scheme'] === 'rediss' ? 'tls' : 'tcp';
    return ['host' => "$scheme://$url[host]", 'port' => $url['port'], 'password' => $url['pass'] ?? null];
}

function phpredis_sessions(): void
{
    ['host' => $host, 'port' => $port, 'password' => $password] = server();
    ini_set('session.save_handler', 'redis');
    ini_set('session.save_path', "$host:$port?" . http_build_query(['auth' => $password]));
    ini_set('redis.session.locking_enabled', '1');
    session_start();
    $_SESSION['user'] = 'ada';
    session_write_close();
    $_SESSION = [];
    session_start();
    check([$_SESSION, session_destroy()], [['user' => 'ada'], true]);
}

function symfony(): Redis
{
    require_once 'Symfony/Component/Cache/autoload.php';
    require_once 'Symfony/Component/Lock/autoload.php';
    return RedisAdapter::createConnection(getenv('REDIS_URL'));
}

function symfony_cache(): void
{
    $redis = symfony();
    $cache = new RedisAdapter($redis, 'app', 600);
    check([$cache->get('a', fn () => 1), $cache->get('a', fn () => 2)], [1, 1]);
    check([$cache->clear(), $cache->hasItem('a')], [true, false]);
}

function symfony_cache_tags(): void
{
    $redis = symfony();
    $cache = new RedisTagAwareAdapter($redis, 'app');
    foreach (range(0, 5999) as $number) {
        $cache->saveDeferred($cache->getItem("page$number")->set($number)->tag($number ? 'many' : 'one'));
    }
    check([$cache->commit(), $cache->hasItem('page1'), $cache->invalidateTags(['many'])], [true, true, true]);
    check($redis->keys('app:page*'), ['app:page0']);
    check([$cache->deleteItem('page0'), $redis->keys('*')], [true, []]);
}

function symfony_lock(): void
{
    $redis = symfony();
    $locks = new LockFactory(new RedisStore($redis));
    [$first, $second] = [$locks->createLock('a'), $locks->createLock('a')];
    check([$first->acquire(), $second->acquire(), $second->acquireRead()], [true, false, false]);
    $first->refresh();
    $first->release();
    check([$first->acquireRead(), $second->acquireRead(), $second->acquire()], [true, true, false]);
}

function laravel(): Illuminate\Redis\RedisManager
{
    foreach (['Cache', 'Queue', 'Redis'] as $part) {
        require_once "Illuminate/$part/autoload.php";
    }
    return new Illuminate\Redis\RedisManager(new Illuminate\Container\Container(), 'phpredis', ['default' => server()]);
}

function laravel_repository(): Illuminate\Cache\Repository
{
    $redis = laravel();
    return new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis, 'app'));
}

function laravel_cache_and_locks(): void
{
    $cache = laravel_repository();
    $cache->putMany(['a' => 'x', 'b' => 1], 600);
    check([$cache->add('a', 'y', 600), $cache->get('a'), $cache->increment('b')], [false, 'x', 2]);
    [$first, $second] = [$cache->lock('lock', 600), $cache->lock('lock', 600)];
    check([$first->get(), $second->get(), $first->release(), $second->get()], [true, false, true, true]);
}

function laravel_cache_tags(): void
{
    $cache = laravel_repository();
    $cache->tags(['people', 'authors'])->put('ada', 'x', 600);
    $cache->tags(['people'])->forever('bob', 'y');
    check($cache->tags(['people', 'authors'])->get('ada'), 'x');
    $cache->tags(['authors'])->flush();
    check([$cache->connection()->keys('*:ada'), $cache->tags(['people'])->get('bob')], [[], 'y']);
}

function laravel_queue(): void
{
    $redis = laravel();
    $queue = new Illuminate\Queue\RedisQueue($redis, blockFor: 1);
    $queue->setContainer(new Illuminate\Container\Container());
    $queue->push('Mail', ['now']);
    $queue->later(2, 'Mail', ['later']);
    check($queue->size(), 2);
    $queue->pop()->release();
    $attempts = [];
    while ($queue->size()) {
        if ($job = $queue->pop()) {
            $attempts[$job->payload()['data'][0]] = $job->attempts();
            $job->delete();
        }
    }
    ksort($attempts);
    check($attempts, ['later' => 1, 'now' => 2]);
}

strtr($argv[1], '-', '_')();
