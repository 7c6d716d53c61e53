// An OpenID Connect provider that is slow, and behind a firewall that wants a User-Agent.

import { constants, generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';

const DELAY_MS = 2_500;

/** Serves its keys with the certificate in `tlsDir`. `settings` are those of a node that trusts it. */
export async function startIssuer(tlsDir) {
  const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const keys = JSON.stringify({ keys: [publicKey.export({ format: 'jwk' })] });
  const [key, cert] = ['tls.key', 'tls.crt'].map((name) => readFileSync(join(tlsDir, name)));
  const server = createServer({ key, cert }, (request, response) => {
    if (request.headers['user-agent']) setTimeout(() => response.end(keys), DELAY_MS);
    else response.writeHead(403).end();
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return {
    settings: { OIDC_ISSUER: 'idp', OIDC_AUDIENCE: 'lockstep', OIDC_JWKS: `https://127.0.0.1:${server.address().port}/keys` },
    token(bits, claims) {
      const parts = [{ alg: `PS${bits}` }, { iss: 'idp', aud: 'lockstep', exp: Date.now() / 1000 + 3_600, ...claims }];
      const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
      const signature = sign(`sha${bits}`, Buffer.from(signed), { key: privateKey, padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: bits / 8 });
      return `${signed}.${signature.toString('base64url')}`;
    },
  };
}
