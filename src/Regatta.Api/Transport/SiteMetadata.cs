using System.Globalization;
using System.Text;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Primitives;
using Regatta.Core;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>Encodes and parses the gRPC headers and trailers of calls that a follower site forwards to the leader site.</summary>
internal static class SiteMetadata
{
    /// <summary>Sent by clients: a read may be forwarded if this site is too stale for it.</summary>
    public const string Forward = "regatta-forward";

    /// <summary>Sent by clients: the message of a write, percent-encoded.</summary>
    public const string Message = "regatta-message";

    /// <summary>Sent by tools such as the console: the end of this watch is no evidence against a release.</summary>
    public const string Observer = "regatta-observer";

    // Binary: names may have any characters. Only believed on the port for sites.
    private const string CallerName = "regatta-caller-bin";

    // INCARNATION.REVISION.CHAIN, the last one in hexadecimal.
    private const string StateName = "regatta-followed-state";

    // The number of a specific ErrorKind.
    private const string KindName = "regatta-error-kind";

    // ErrorKind.NotLeaderSite, as sites of every version send and read it.
    private const string NotLeadingName = "regatta-not-leading";

    public static Metadata.Entry Entry(Caller caller) =>
        new(CallerName, Encoding.UTF8.GetBytes(string.Join('\0', [caller.Name, .. caller.Groups])));

    public static Metadata.Entry Entry(FollowedState state) =>
        new(StateName, string.Create(CultureInfo.InvariantCulture, $"{state.Incarnation}.{state.Revision}.{state.Chain.Value:x}"));

    public static Metadata.Entry Entry(ErrorKind kind) =>
        kind == ErrorKind.NotLeaderSite ? new(NotLeadingName, "true") : new(KindName, ((int)kind).ToString(CultureInfo.InvariantCulture));

    public static Caller ReadCaller(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(CallerName, out StringValues value))
            return Caller.Unknown;
        string text = value.ToString();
        try
        {
            // gRPC clients leave out the padding.
            string[] names = Encoding.UTF8.GetString(Convert.FromBase64String(text.PadRight((text.Length + 3) / 4 * 4, '='))).Split('\0');
            return new Caller(names[0], [.. names[1..]]);
        }
        catch (FormatException)
        {
            throw ServerError.Invalid($"{CallerName} cannot be read").ToException();
        }
    }

    /// <summary>Null: the call has none.</summary>
    public static FollowedState? ReadState(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(StateName, out StringValues values))
            return null;
        return values.ToString().Split('.') is [var incarnation, var revision, var chain]
            && long.TryParse(incarnation, NumberStyles.None, CultureInfo.InvariantCulture, out long number)
            && long.TryParse(revision, NumberStyles.None, CultureInfo.InvariantCulture, out long at)
            && UInt128.TryParse(chain, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out UInt128 hash)
            ? new FollowedState(number, at, new ChainHash(hash))
            : throw ServerError.Invalid($"{StateName} must be INCARNATION.REVISION.CHAIN, not \"{values}\"").ToException();
    }

    /// <summary>The kind of another site's error.</summary>
    public static ErrorKind KindOf(RpcException e) => e.Trailers.Get(NotLeadingName) is not null
        ? ErrorKind.NotLeaderSite
        : KindOf(int.TryParse(e.Trailers.GetValue(KindName), CultureInfo.InvariantCulture, out int kind) ? kind : 0, (int)e.StatusCode);

    /// <param name="kind">0, or a number that this version does not know: the status code decides.</param>
    public static ErrorKind KindOf(int kind, int code) =>
        Enum.IsDefined((ErrorKind)kind) ? (ErrorKind)kind : Enum.IsDefined((ErrorKind)code) ? (ErrorKind)code : ErrorKind.Unknown;
}
