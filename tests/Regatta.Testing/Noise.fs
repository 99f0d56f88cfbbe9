/// Filler for tests that load a link between sites. Repeated bytes would not, because sites compress what they send.
[<RequireQualifiedAccess>]
module Regatta.Testing.Noise

open System

let bytes (seed: int) (size: int) =
    let data = Array.zeroCreate<byte> size
    Random(seed).NextBytes data
    data

/// Text that still has this size when it is compressed.
let text (seed: int) (size: int) = Convert.ToBase64String(bytes seed size)
