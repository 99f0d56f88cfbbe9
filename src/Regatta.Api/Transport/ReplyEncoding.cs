using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Primitives;
using Regatta.Protocol.Compression;

namespace Regatta.Api.Transport;

/// <summary>Compresses a reply with the same algorithm as its request, if the client accepts that algorithm for replies.</summary>
internal static class ReplyEncoding
{
    // The gRPC library's internal header that selects a reply's compression. It is not sent to the client.
    private const string LibraryHeader = "grpc-internal-encoding-request";

    /// <summary>
    /// Returns the name of the algorithm that the request was compressed with, if the client also accepts it for the reply. Otherwise
    /// returns null. The check is cheap for uncompressed requests.
    /// </summary>
    public static string? InKind(ServerCallContext context)
    {
        IHeaderDictionary headers = HttpCall.Of(context).Request.Headers;
        StringValues used = headers.GrpcEncoding;
        if (used.Count == 0)
            return null;
        string? known = MessageEncodings.All.FirstOrDefault(encoding => encoding.EncodingName == used[0])?.EncodingName;
        return known is not null && Accepts(headers.GrpcAcceptEncoding, known) ? known : null;
    }

    /// <summary>Selects the compression of the reply. Call this before the first message is written.</summary>
    public static Task UseAsync(string encoding, ServerCallContext context) =>
        CallEnd.WriteHeadersAsync(context, new Metadata { { LibraryHeader, encoding } });

    private static bool Accepts(StringValues accepted, string encoding) => accepted
        .SelectMany(list => list?.Split(',', StringSplitOptions.TrimEntries) ?? [])
        .Contains(encoding, StringComparer.Ordinal);
}
