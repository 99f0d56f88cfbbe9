// Prints the types of the API's messages as the node writes them in JSON, and of its methods: node protocol.mjs FILE.proto...

import protobuf from 'protobufjs'

const root = protobuf.loadSync(process.argv.slice(2)).resolveAll()
const nameOf = type => type.fullName.slice(1).replace(/^regatta\./, '')

function typeOf({ type, resolvedType }) {
  if (resolvedType) return type.startsWith('google.') ? 'unknown' : nameOf(resolvedType)
  return type.endsWith('64') ? 'Int64' : { bool: 'boolean', string: 'string', bytes: 'string' }[type] ?? 'number'
}

const property = field => `${field.name}?: ${field.map ? `Record<string, ${typeOf(field)}>` : typeOf(field)}${field.repeated ? '[]' : ''}`

function print(item) {
  const declare = text => console.log(`declare namespace ${nameOf(item.parent)} { ${text} }`)
  if (item instanceof protobuf.Enum) declare(`type ${item.name} = '${Object.keys(item.values).join("' | '")}'`)
  if (item instanceof protobuf.Type) declare(`interface ${item.name} { ${item.fieldsArray.map(property).join(', ')} }`)
  for (const { name, responseStream, resolvedRequestType, resolvedResponseType } of item.methodsArray ?? []) {
    const types = `{ request: Input<${nameOf(resolvedRequestType)}>, response: ${nameOf(resolvedResponseType)} }`
    console.log(`interface ${responseStream ? 'StreamMethods' : 'UnaryMethods'} { '${item.fullName.slice(1)}/${name}': ${types} }`)
  }
  item.nestedArray?.forEach(print)
}

print(root)
