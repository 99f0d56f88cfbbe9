/// A JSON type for tests of typed values.
module Prices

open System.Text.Json
open System.Text.Json.Serialization.Metadata

type Price = { Cents: int }

let json =
    let options = JsonSerializerOptions(JsonSerializerOptions.Web, RespectRequiredConstructorParameters = true)
    options.GetTypeInfo typeof<Price> :?> JsonTypeInfo<Price>
