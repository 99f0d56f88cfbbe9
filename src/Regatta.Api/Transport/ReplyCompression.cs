using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Primitives;
using Regatta.Protocol.Compression;

namespace Regatta.Api.Transport;

internal static class ReplyCompression
{
    // The gRPC library's internal header that selects a reply's compression. It is not sent to the client.
    private const string InternalEncodingHeader = "grpc-internal-encoding-request";

    /// <summary>
    /// Returns the name of the algorithm that the request was compressed with, if the client also accepts it for the reply. Otherwise
    /// returns null. The check is cheap for uncompressed requests.
    /// </summary>
    public static string? Negotiate(ServerCallContext context)
    {
        IHeaderDictionary headers = HttpCallContext.GetHttpContextOf(context).Request.Headers;
        StringValues requestEncoding = headers.GrpcEncoding;
        if (requestEncoding.Count == 0)
            return null;
        string? name = MessageEncodings.All.FirstOrDefault(encoding => encoding.EncodingName == requestEncoding[0])?.EncodingName;
        return name is not null && Accepts(headers.GrpcAcceptEncoding, name) ? name : null;
    }

    /// <summary>Call this before the first message is written.</summary>
    public static Task SetEncodingAsync(string encoding, ServerCallContext context) =>
        CallEndDetector.WriteHeadersAsync(context, new Metadata { { InternalEncodingHeader, encoding } });

    private static bool Accepts(StringValues accepted, string encoding) => accepted
        .SelectMany(list => list?.Split(',', StringSplitOptions.TrimEntries) ?? [])
        .Contains(encoding, StringComparer.Ordinal);
}
