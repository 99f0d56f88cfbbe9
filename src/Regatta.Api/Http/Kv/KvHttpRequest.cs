using System.Globalization;
using System.Text;
using System.Text.Unicode;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.WebUtilities;
using Regatta.Api.Transport;
using Regatta.Protocol;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Parses the inputs of one request. Every member throws a <see cref="ServerException"/> for a malformed input. Unknown query parameters
/// are errors, too: a typo must not weaken a read or widen a delete.
/// </summary>
internal sealed class KvHttpRequest
{
    private const string ListHint = "to list keys, GET /v1/kv/TABLE?prefix=PREFIX";

    private readonly Dictionary<string, byte[]> _queryParameters = new(StringComparer.Ordinal);
    private readonly RawUrlParts _rawUrlParts;

    public KvHttpRequest(KvHttpRoute route, RawUrlParts target, ServerCallContext context)
    {
        (_rawUrlParts, Context, Table) = (target, context, WireBytes.Wrap(RawUrlParts.DecodePath(target.Table)));
        IEnumerable<string> allowedNames = route.Parameters.Where(static parameter => parameter.Location == ParameterLocation.Query)
            .Select(static parameter => parameter.Name);
        foreach (QueryStringEnumerable.EncodedNameValuePair pair in new QueryStringEnumerable(target.Query))
        {
            string name = pair.DecodeName().ToString();
            if (!allowedNames.Contains(name))
                throw InvalidArgumentError($"unknown query parameter '{name}'; {GetUnknownParameterHint(route, name, allowedNames)}");
            if (!_queryParameters.TryAdd(name, RawUrlParts.DecodeQuery(pair.EncodedValue.ToString())))
                throw InvalidArgumentError($"the query parameter {name} may appear only once");
        }

        Preconditions = new ETagPreconditions(route, Http.Request.Headers, GetString(HttpParameter.ETagQuery));
    }

    public ServerCallContext Context { get; }

    public HttpContext Http => HttpCallContext.GetHttpContextOf(Context);

    public Call Call => IncomingGrpcCall.Of(Context);

    public ByteString Table { get; }

    public ETagPreconditions Preconditions { get; }

    public PreferHeader Preferences => new(GetString(HttpParameter.Prefer));

    public static ServerException InvalidArgumentError(string message) => ServerError.Invalid(message).ToException();

    public byte[] GetKey()
    {
        if (_rawUrlParts.Key.Length > 0)
            return RawUrlParts.DecodePath(_rawUrlParts.Key);
        throw InvalidArgumentError($"the key is empty; {ListHint}");
    }

    public Problem KeyNotFoundError() =>
        Problem.Of(StatusCodes.Status404NotFound, "key_not_found", ErrorKind.KeyNotFound,
            "key not found" + (_rawUrlParts.Key.EndsWith('/') ? $" (the trailing '/' is treated as part of the key); {ListHint}" : ""));

    /// <returns>Null if the parameter is absent.</returns>
    public byte[]? GetBytes(HttpParameter parameter) => _queryParameters.GetValueOrDefault(parameter.Name);

    /// <inheritdoc cref="GetBytes"/>
    public string? GetString(HttpParameter parameter)
    {
        if (parameter.Location == ParameterLocation.Header)
            return (string?)Http.Request.Headers[parameter.Name];
        if (GetBytes(parameter) is not { } bytes)
            return null;
        if (!Utf8.IsValid(bytes))
            throw InvalidArgumentError($"{parameter.Name} is not UTF-8");
        return Encoding.UTF8.GetString(bytes);
    }

    public bool GetBool(HttpParameter parameter) => GetString(parameter)?.ToLowerInvariant() switch
    {
        null or "false" => false,
        "" or "true" => true,
        _ => throw InvalidArgumentError($"{parameter.Name} must be true or false"),
    };

    /// <inheritdoc cref="GetBytes"/>
    public long? GetNumber(HttpParameter parameter, long min, long max)
    {
        if (GetString(parameter) is not { } text)
            return null;
        if (long.TryParse(text, NumberStyles.None, CultureInfo.InvariantCulture, out long number) && number >= min && number <= max)
            return number;
        throw InvalidArgumentError($"{parameter.Name} must be a number from {min} to {max}");
    }

    /// <summary>Parses a parameter as a duration, which must be positive and at most <c>max</c>.</summary>
    /// <returns>Zero if the parameter is absent.</returns>
    public TimeSpan GetDuration(HttpParameter parameter, TimeSpan max)
    {
        if (GetString(parameter) is not { } text)
            return TimeSpan.Zero;
        if (!DurationText.TryParse(text, out TimeSpan duration, out string? problem))
            throw InvalidArgumentError($"{parameter.Name} {problem}");
        if (duration > TimeSpan.Zero && duration <= max)
            return duration;
        throw InvalidArgumentError($"{parameter.Name} must be from 1ms to {DurationText.Format(max)}");
    }

    public FreshnessRequirement GetReadConsistency()
    {
        ReadConsistency consistency = GetString(HttpParameter.Consistency) switch
        {
            null or "local" => ReadConsistency.Local,
            "site" => ReadConsistency.Site,
            "global" => ReadConsistency.Global,
            _ => throw InvalidArgumentError("consistency must be local, site or global"),
        };
        TimeSpan staleness = GetDuration(HttpParameter.MaxStaleness, max: TimeSpan.FromDays(365));
        return new FreshnessRequirement(
            consistency, GetNumber(HttpParameter.MinRevision, 0, long.MaxValue) ?? 0, (ulong)staleness.TotalMilliseconds);
    }

    public async Task<byte[]> ReadBodyAsync(long maxBytes)
    {
        if (Http.Request.Headers.ContentEncoding.Count + Http.Request.Headers.ContentRange.Count > 0)
            throw InvalidArgumentError("Content-Encoding and Content-Range are not supported; send the whole value as it is to be stored");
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

    /// <summary>Consul's parameters get specific hints, because users who come from Consul are likely to try them.</summary>
    private static string GetUnknownParameterHint(KvHttpRoute route, string unknownName, IEnumerable<string> allowedNames) =>
        unknownName switch
        {
            "recurse" or "keys" or "prefix" => "for all keys with a prefix, use /v1/kv/TABLE?prefix=PREFIX",
            "raw" => "leave it out: the value of a key is always returned raw",
            "cas" => "to compare and swap, send the key's ETag in the header If-Match",
            "index" => "to wait for a change, add ?wait=30s and send the ETag in the header If-None-Match",
            _ => $"{route.Verb} {route.Path} accepts {string.Join(", ", allowedNames.DefaultIfEmpty("none"))}",
        };
}
