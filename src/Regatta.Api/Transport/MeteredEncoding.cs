using System.IO.Compression;
using Grpc.Net.Compression;
using Regatta.Protocol.Compression;

namespace Regatta.Api.Transport;

/// <summary>Charges a request to its <see cref="RequestBudget"/> while it is decompressed.</summary>
internal sealed class MeteredEncoding(ICompressionProvider inner) : ICompressionProvider
{
    public string EncodingName => inner.EncodingName;

    public Stream CreateCompressionStream(Stream stream, CompressionLevel? compressionLevel) =>
        inner.CreateCompressionStream(stream, compressionLevel);

    public Stream CreateDecompressionStream(Stream stream) =>
        new DecodingStream(EncodingName, new Decoder(RequestBudget.Current, inner.CreateDecompressionStream(stream)));

    private sealed class Decoder(RequestBudget budget, Stream decoded) : MessageDecoder
    {
        private long _length;

        public override int Read(Span<byte> buffer)
        {
            int read = decoded.Read(buffer);
            _length += read;
            // The bytes are in the library's buffer, and in the decoder's window.
            budget.Charge(2 * _length);
            return read;
        }

        public override void Dispose() => decoded.Dispose();
    }
}
