using System.Globalization;
using System.Text;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.WebUtilities;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Parses the inputs of one request. Every member throws a <see cref="ServerException"/> for a malformed input. Unknown query parameters
/// are errors, too: a typo must not weaken a read or widen a delete.
/// </summary>
internal sealed class KvRequest
{
    private const string ListHint = "to list keys, GET /v1/kv/TABLE?prefix=PREFIX";

    private readonly Dictionary<string, byte[]> _query = new(StringComparer.Ordinal);
    private readonly Target _target;

    public KvRequest(Route route, Target target, ServerCallContext context)
    {
        (_target, Context, Table) = (target, context, WireBytes.Bytes(Target.DecodePath(target.Table)));
        IEnumerable<string> known = route.Parameters.Where(static one => one.In == Place.Query).Select(static one => one.Name);
        foreach (QueryStringEnumerable.EncodedNameValuePair pair in new QueryStringEnumerable(target.Query))
        {
            string name = pair.DecodeName().ToString();
            if (!known.Contains(name))
                throw Invalid($"unknown query parameter '{name}'; {Hint(route, name, known)}");
            if (!_query.TryAdd(name, Target.DecodeQuery(pair.EncodedValue.ToString())))
                throw Invalid($"the query parameter {name} may appear only once");
        }

        Preconditions = new Preconditions(route, Http.Request.Headers, Text(Parameter.KnownTag));
    }

    public ServerCallContext Context { get; }

    public HttpContext Http => HttpCall.Of(Context);

    public Call Call => GrpcCall.Of(Context);

    public ByteString Table { get; }

    public Preconditions Preconditions { get; }

    public Preferences Preferences => new(Text(Parameter.Prefer));

    public static ServerException Invalid(string message) => ServerError.Invalid(message).ToException();

    public byte[] Key() => _target.Key.Length > 0 ? Target.DecodePath(_target.Key) : throw Invalid($"the key is empty; {ListHint}");

    public Problem KeyNotFound() =>
        Problem.Of(StatusCodes.Status404NotFound, "key_not_found", ErrorKind.KeyNotFound,
            "key not found" + (_target.Key.EndsWith('/') ? $" (the trailing '/' is treated as part of the key); {ListHint}" : ""));

    /// <returns>Null if the parameter is absent.</returns>
    public byte[]? Bytes(Parameter parameter) => _query.GetValueOrDefault(parameter.Name);

    /// <inheritdoc cref="Bytes"/>
    public string? Text(Parameter parameter) => parameter.In == Place.Header
        ? (string?)Http.Request.Headers[parameter.Name]
        : Bytes(parameter) is { } bytes ? Encoding.UTF8.GetString(bytes) : null;

    public bool Flag(Parameter parameter) => Text(parameter)?.ToLowerInvariant() switch
    {
        null or "false" => false,
        "" or "true" => true,
        _ => throw Invalid($"{parameter.Name} must be true or false"),
    };

    /// <inheritdoc cref="Bytes"/>
    public long? Number(Parameter parameter, long min, long max) => Text(parameter) is not { } text ? null
        : long.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out long number) && number >= min && number <= max ? number
        : throw Invalid($"{parameter.Name} must be a number from {min} to {max}");

    /// <summary>Parses a parameter as a duration, which must be positive and at most <c>max</c>.</summary>
    /// <returns>Zero if the parameter is absent.</returns>
    public TimeSpan Duration(Parameter parameter, TimeSpan max) => Text(parameter) is not { } text ? TimeSpan.Zero
        : !DurationText.TryParse(text, out TimeSpan duration, out string? problem) ? throw Invalid($"{parameter.Name} {problem}")
        : duration > TimeSpan.Zero && duration <= max ? duration
        : throw Invalid($"{parameter.Name} must be from 1ms to {DurationText.Format(max)}");

    public Recency Recency()
    {
        ReadConsistency consistency = Text(Parameter.Consistency) switch
        {
            null or "local" => ReadConsistency.Local,
            "site" => ReadConsistency.Site,
            "global" => ReadConsistency.Global,
            _ => throw Invalid("consistency must be local, site or global"),
        };
        TimeSpan staleness = Duration(Parameter.MaxStaleness, max: TimeSpan.FromDays(365));
        return new Recency(consistency, Number(Parameter.MinRevision, 0, long.MaxValue) ?? 0, (ulong)staleness.TotalMilliseconds);
    }

    public async Task<byte[]> ReadBodyAsync(long maxBytes)
    {
        if (Http.Request.Headers.ContentEncoding.Count + Http.Request.Headers.ContentRange.Count > 0)
            throw Invalid("Content-Encoding and Content-Range are not supported; send the whole value as it is to be stored");
        Http.Features.GetRequiredFeature<IHttpMaxRequestBodySizeFeature>().MaxRequestBodySize = maxBytes;
        try
        {
            return await HttpBodies.ReadAsync(Http);
        }
        catch (RpcException e)
            when (e.Status.DebugException is BadHttpRequestException { StatusCode: StatusCodes.Status413PayloadTooLarge })
        {
            throw new ServerException(ErrorKind.TooLarge, $"the body is larger than {maxBytes} bytes (limits.max-request-bytes)");
        }
        catch (IOException)
        {
            Http.Abort();
            throw new ServerException(ErrorKind.Cancelled, "the connection broke before the body was complete");
        }
    }

    /// <summary>
    /// Suggests what to use instead of an unknown query parameter. Consul's parameters get specific hints, because users who come from
    /// Consul are likely to try them.
    /// </summary>
    private static string Hint(Route route, string unknown, IEnumerable<string> known) => unknown switch
    {
        "recurse" or "keys" or "prefix" => "for all keys with a prefix, use /v1/kv/TABLE?prefix=PREFIX",
        "raw" => "leave it out: the value of a key is always returned raw",
        "cas" => "to compare and swap, send the key's ETag in the header If-Match",
        "index" => "to wait for a change, add ?wait=30s and send the ETag in the header If-None-Match",
        _ => $"{route.Verb} {route.Path} accepts {string.Join(", ", known.DefaultIfEmpty("none"))}",
    };
}
