namespace Regatta.Toxiproxy.Server

open System
open System.Buffers

/// A piece of a stream in a pooled buffer. A chunk has one owner at a time, who passes it on or releases it.
[<Sealed>]
type internal Chunk private (buffer: byte array, length: int, arrivedAt: int64) =
    let mutable offset = 0
    let mutable length = length

    static member Copy(bytes: ReadOnlyMemory<byte>, arrivedAt: int64) =
        let buffer = ArrayPool<byte>.Shared.Rent bytes.Length
        bytes.CopyTo(Memory buffer)
        Chunk(buffer, bytes.Length, arrivedAt)

    member _.Length = length
    member _.Bytes = ReadOnlyMemory(buffer, offset, length)

    /// The arrival time, or the one that a line with the previous toxics would have had.
    member val ArrivedAt = arrivedAt with get, set

    /// Splits off the first `count` bytes as a new chunk.
    member chunk.SplitOff(count: int) =
        let first = Chunk.Copy(ReadOnlyMemory(buffer, offset, count), chunk.ArrivedAt)
        offset <- offset + count
        length <- length - count
        first

    member _.Release() = ArrayPool<byte>.Shared.Return buffer
