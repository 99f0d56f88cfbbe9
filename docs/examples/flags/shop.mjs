// Feature flags with OpenFeature. See docs/how-to/feature-flags.md.
//
//     node shop.mjs FILE PORT     answers GET /USER with that user's flag `checkout`
//     node shop.mjs FILE          exits with 1 if the flag cannot be evaluated
import { createServer } from 'node:http'
import { FlagdProvider } from '@openfeature/flagd-provider'
import { OpenFeature } from '@openfeature/server-sdk'

const [file, port] = process.argv.slice(2)
await OpenFeature.setProviderAndWait(new FlagdProvider({ resolverType: 'in-process', offlineFlagSourcePath: file }))
const checkout = (user) => OpenFeature.getClient().getBooleanDetails('checkout', false, { targetingKey: user })

if (port) {
  createServer(async (request, response) => {
    const { value } = await checkout(request.url.slice(1))
    response.end(String(value))
  }).listen(port, '127.0.0.1')
} else {
  // OpenFeature does not throw: it returns the default value with an error code.
  const { errorCode, errorMessage } = await checkout('anyone')
  if (errorCode) throw new Error(`${errorCode}: ${errorMessage}`)
  await OpenFeature.close()
}
