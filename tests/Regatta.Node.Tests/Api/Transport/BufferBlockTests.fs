/// Large output goes into few buffers, and little of them stays empty.
module Regatta.Node.Tests.BufferBlockTests

open System
open System.Buffers
open System.IO.Pipelines
open Expecto
open Google.Protobuf
open Regatta.Api.Transport
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Testing

/// Gives blocks of exactly the requested size, and lists them.
type private RecordingPool() =
    inherit MemoryPool<byte>()
    member val Blocks = ResizeArray<int>()
    override _.MaxBufferSize = BufferBlocks.MaxBytes
    override _.Dispose(_: bool) = ()

    override pool.Rent size =
        pool.Blocks.Add size
        let memory = Memory(Array.zeroCreate<byte> size)

        { new IMemoryOwner<byte> with
            member _.Memory = memory
            member _.Dispose() = () }

/// Returns the bytes that have passed a pipe, and the sizes of its blocks.
let private record (write: PipeWriter -> unit) =
    use pool = new RecordingPool()
    let pipe = Pipe(PipeOptions(pool, pauseWriterThreshold = 0L, resumeWriterThreshold = 0L))
    write pipe.Writer
    pipe.Writer.Complete()
    let _, read = pipe.Reader.TryRead()
    let written = read.Buffer
    BuffersExtensions.ToArray &written, List.ofSeq pool.Blocks

let private randomBytes length =
    let bytes = Array.zeroCreate<byte> length
    Random(Seed.current).NextBytes bytes
    bytes

let private lengths = [ 1; 4_096; 8_191; 8_192; 66_000; 100_000; 131_072; 1_000_000 ]

let tests =
    testList
        "buffer blocks"
        [ testCase "a reply of any size fills few blocks, and leaves less than one small block empty" (fun () ->
              for length in lengths do
                  let reply = RangeResponse()
                  reply.Kvs.Add(KeyValue(Value = ByteString.CopyFrom(randomBytes length)))
                  let bytes, blocks = record (fun output -> ReplyWriter(reply).WriteTo output)
                  Expect.sequenceEqual bytes (reply.ToByteArray()) $"the reply with {length} bytes"
                  Expect.isLessThan (List.sum blocks - bytes.Length) BufferBlocks.DefaultBytes $"the empty part of %A{blocks}"
                  Expect.isLessThan blocks.Length (8 + length / BufferBlocks.MaxBytes) $"the number of %A{blocks}")

          testCase "the blocks of a connection grow with its frames, to at most twice their size" (fun () ->
              for length in lengths do
                  let content = randomBytes length

                  let bytes, blocks =
                      record (fun output ->
                          let growing = GrowingPipeWriter output
                          content |> Array.chunkBySize 16_393 |> Array.iter (fun frame -> growing.Write(ReadOnlySpan frame)))

                  Expect.sequenceEqual bytes content $"{length} bytes"
                  Expect.isLessThanOrEqual (List.sum blocks) (max BufferBlocks.DefaultBytes (2 * length)) $"the sum of %A{blocks}"
                  Expect.isLessThan blocks.Length (8 + length / BufferBlocks.MaxBytes) $"the number of %A{blocks}")

          testCase "a connection that flushes small replies keeps small blocks" (fun () ->
              let _, blocks =
                  record (fun output ->
                      let growing = GrowingPipeWriter output

                      for _ in 1..100 do
                          growing.Write(ReadOnlySpan(randomBytes 1_000))
                          Expect.isTrue (growing.FlushAsync().IsCompletedSuccessfully) "the flush")

              Expect.equal (List.distinct blocks) [ BufferBlocks.DefaultBytes ] "the sizes") ]
