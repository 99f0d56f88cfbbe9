using System.Buffers;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>Presents the bytes of a message to a method's marshaller.</summary>
internal sealed class ReceivedMessage(ReadOnlySequence<byte> bytes) : DeserializationContext
{
    public override int PayloadLength => (int)bytes.Length;

    public override ReadOnlySequence<byte> PayloadAsReadOnlySequence() => bytes;
}
