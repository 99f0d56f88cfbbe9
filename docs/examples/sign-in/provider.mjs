// An identity provider for trying sign-in on one machine. It accepts any name and password, and puts alice into the group ops.
//
//   npm install oidc-provider@9.16.1
//   node provider.mjs https://127.0.0.1:8446/        # the address of each console
//
// The issuer is http://127.0.0.1:9000, and the client ID is regatta. Each start creates a new signing key.
import { generateKeyPairSync } from 'node:crypto'
import Provider from 'oidc-provider'

export const provider = (issuer, consoles, more) => new Provider(issuer, {
  clients: [{
    client_id: 'regatta',
    token_endpoint_auth_method: 'none',
    grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
    redirect_uris: consoles,
  }],
  clientBasedCORS: (_, origin) => consoles.some(url => new URL(url).origin === origin),
  features: { deviceFlow: { enabled: true }, revocation: { enabled: true } },
  issueRefreshToken: () => true,
  jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
  // Regatta reads the groups from the ID token.
  claims: { openid: ['sub'], groups: ['groups'] },
  conformIdTokenClaims: false,
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: sub === 'alice' ? ['ops'] : [] }) }),
  ...more,
})

if (process.argv[1] === import.meta.filename) provider('http://127.0.0.1:9000', process.argv.slice(2)).listen(9000, '127.0.0.1')
