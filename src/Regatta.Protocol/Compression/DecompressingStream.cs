using Grpc.Core;

namespace Regatta.Protocol.Compression;

/// <summary>
/// Adapts a <c>MessageDecompressor</c> to the stream that the gRPC library requires, and reports corrupt input as status INTERNAL.
/// </summary>
internal sealed class DecompressingStream(string encoding, MessageDecompressor decoder) : NonSeekableStream
{
    public override bool CanRead => true;

    public override int Read(Span<byte> buffer)
    {
        if (buffer.IsEmpty)
        {
            return 0;
        }

        try
        {
            return decoder.Read(buffer);
        }
        catch (InvalidDataException e)
        {
            // The gRPC specification requires INTERNAL; other exceptions would reach the peer as UNKNOWN without a message.
            throw new RpcException(new Status(StatusCode.Internal, $"The message is not valid {encoding}: {e.Message}", e));
        }
    }

    public override int Read(byte[] buffer, int offset, int count) => Read(buffer.AsSpan(offset, count));

    protected override void Dispose(bool disposing)
    {
        if (disposing)
        {
            decoder.Dispose();
        }

        base.Dispose(disposing);
    }
}
