using Grpc.Net.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>
/// The gRPC compression algorithms that a Regatta server supports for requests and replies. All are stateless and safe to share between
/// threads, channels and servers.
/// </summary>
/// <remarks>
/// <para>Guarantees for received messages:</para>
/// <list type="bullet">
/// <item>
/// A truncated or damaged message fails with INTERNAL, as the gRPC specification requires. Detection is limited by the format: snappy has
/// no end marker, and zstd's checksum is optional.
/// </item>
/// <item>
/// Messages are decoded incrementally, and memory use does not depend on the sizes that they declare. The receive limit applies to decoded
/// bytes, so a decompression bomb costs no more than one message of the maximum size.
/// </item>
/// <item>A zero-length body is accepted as an empty message, because some peers encode it that way.</item>
/// </list>
/// </remarks>
public static class MessageEncodings
{
    /// <summary>gzip, which every gRPC library supports. It is the fallback for peers without snappy or zstd.</summary>
    public static ICompressionProvider Gzip { get; } = new GzipMessageEncoding();

    /// <summary>The framed snappy format, which the Go client uses unless told otherwise.</summary>
    public static ICompressionProvider Snappy { get; } = new SnappyMessageEncoding();

    /// <summary>Zstandard compression (RFC 8878).</summary>
    public static ICompressionProvider Zstd { get; } = new ZstdMessageEncoding();

    /// <summary>All encodings, for the <c>CompressionProviders</c> of gRPC servers and channels.</summary>
    public static IReadOnlyList<ICompressionProvider> All { get; } = [Snappy, Zstd, Gzip];
}
