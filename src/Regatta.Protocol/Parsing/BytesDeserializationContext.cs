using System.Buffers;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>Wraps the bytes of a received message so that a gRPC marshaller can deserialize them.</summary>
internal sealed class BytesDeserializationContext(ReadOnlySequence<byte> bytes) : DeserializationContext
{
    public override int PayloadLength => (int)bytes.Length;

    public override ReadOnlySequence<byte> PayloadAsReadOnlySequence() => bytes;
}
