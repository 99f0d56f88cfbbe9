using Grpc.Net.Compression;

namespace Regatta.Protocol.Compression;

/// <summary>
/// The gRPC compression algorithms that a Regatta server supports for requests and replies. All are stateless and safe to share between
/// threads, channels and servers.
/// </summary>
/// <remarks>
/// <para>Guarantees for received messages:</para>
/// <list type="bullet">
/// <item>a truncated or damaged message fails with INTERNAL and an error message, as the gRPC specification requires, and never yields a
/// part of itself as the whole (as far as the format tells: snappy does not mark its end, and zstd's checksum is optional);</item>
/// <item>it is decoded piece by piece as the caller reads, and the memory used on the way does not depend on sizes that the message
/// claims to have. The receive limit of server and channel counts decoded bytes and ends the reading, so a decompression bomb costs no
/// more than one message of the permitted size;</item>
/// <item>a body of no bytes at all is an empty message, because some peers encode an empty message so.</item>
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
