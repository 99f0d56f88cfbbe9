using System.IO.Compression;
using Grpc.Net.Compression;
using Regatta.Protocol.Compression;

namespace Regatta.Api.Transport;

/// <summary>Charges a request to its <see cref="RequestExpansionBudget"/> while it is decompressed.</summary>
internal sealed class MemoryLimitedCompression(ICompressionProvider inner) : ICompressionProvider
{
    public string EncodingName => inner.EncodingName;

    public Stream CreateCompressionStream(Stream stream, CompressionLevel? compressionLevel) =>
        inner.CreateCompressionStream(stream, compressionLevel);

    public Stream CreateDecompressionStream(Stream stream) =>
        new DecompressingStream(
            EncodingName, new MeteredDecompressionStream(RequestExpansionBudget.Current, inner.CreateDecompressionStream(stream)));

    private sealed class MeteredDecompressionStream(RequestExpansionBudget budget, Stream decoded) : MessageDecompressor
    {
        private long _decompressedBytes;

        public override int Read(Span<byte> buffer)
        {
            int read = decoded.Read(buffer);
            _decompressedBytes += read;
            // The bytes are in the library's buffer, and in the decoder's window.
            budget.SetChargedBytes(2 * _decompressedBytes);
            return read;
        }

        public override void Dispose() => decoded.Dispose();
    }
}
