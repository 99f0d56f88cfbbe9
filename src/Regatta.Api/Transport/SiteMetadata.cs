using System.Globalization;
using System.Text;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Primitives;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Transport;

/// <summary>Encodes and parses the gRPC headers of calls that a follower site forwards to the leader site.</summary>
internal static class SiteMetadata
{
    /// <summary>Sent by clients: a read may be forwarded if this site is too stale for it.</summary>
    public const string Forward = "regatta-forward";

    /// <summary>Sent by clients: the message of a write, percent-encoded.</summary>
    public const string Message = "regatta-message";

    /// <summary>Sent by tools such as the console: this read or watch is no evidence about a release.</summary>
    public const string Observer = "regatta-observer";

    /// <summary>Sent by clients that accept and reject releases: the name that they answer under, percent-encoded.</summary>
    public const string Application = "regatta-application";

    // Binary: names may have any characters. Only believed on the port for sites.
    private const string CallerName = "regatta-caller-bin";

    // INCARNATION.REVISION.CHAIN, the last one in hexadecimal.
    private const string StateName = "regatta-followed-state";

    // RELAYS.KIND.EPOCH.SITE.BY, where KIND is "repeatable" or "once".
    private const string OrderName = "regatta-relay";
    private const string Repeatable = "repeatable";

    // One line for each site, in the format of CallerName.
    private const string SitesName = "regatta-sites-bin";
    private const int MostSitesLength = 2048;

    public static Metadata.Entry Entry(Caller caller) => new(CallerName, Encoding.UTF8.GetBytes(Text(caller)));

    public static Metadata.Entry Entry(FollowedState state) =>
        new(StateName, string.Create(CultureInfo.InvariantCulture, $"{state.Incarnation}.{state.Revision}.{state.Chain.Value:x}"));

    public static Metadata.Entry Entry(IEnumerable<Caller> sites) =>
        new(SitesName, Encoding.UTF8.GetBytes(string.Concat(sites.Select(static site => Text(site) + '\n'))));

    public static Metadata.Entry Entry(RelayOrder order) => new(OrderName, string.Create(
        CultureInfo.InvariantCulture,
        $"{order.Relays}.{(order.IsRepeatable ? Repeatable : "once")}.{order.Epoch.Number}.{order.Epoch.Site:N}.{order.Epoch.By:N}"));

    /// <summary>Whether a relay copies this header or trailer. It writes the others itself.</summary>
    public static bool IsPassedOn(Metadata.Entry entry) => entry.Key == "authorization"
        || (entry.Key.StartsWith("regatta-", StringComparison.Ordinal)
            && entry.Key is not (OrderName or SitesName or FormatVersionHeader.Name or WriteOutcomes.MetadataName));

    public static Caller ReadCaller(IHeaderDictionary headers) => ReadText(headers, CallerName) is { } text ? Parse(text) : Caller.Unknown;

    /// <summary>The sites that a call has passed before the calling one.</summary>
    public static IEnumerable<Caller> ReadSites(IHeaderDictionary headers) => ReadText(headers, SitesName) switch
    {
        null => [],
        { Length: > MostSitesLength } => throw ServerError.Invalid($"{SitesName} is too long").ToException(),
        var text => text.Split('\n').SkipLast(1).Select(Parse),
    };

    /// <summary>Null: the call is meant for this site.</summary>
    public static RelayOrder? ReadOrder(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(OrderName, out StringValues values))
            return null;
        return values.ToString().Split('.') is [var relays, var kind, var epoch, var site, var by]
            && int.TryParse(relays, NumberStyles.None, CultureInfo.InvariantCulture, out int count)
            && long.TryParse(epoch, NumberStyles.None, CultureInfo.InvariantCulture, out long number)
            && Guid.TryParse(site, out Guid leading) && Guid.TryParse(by, out Guid beginning)
            ? new RelayOrder(count, kind == Repeatable, new SiteEpoch(number, leading, beginning))
            : throw ServerError.Invalid($"{OrderName} cannot be read").ToException();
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

    private static string Text(Caller caller) => string.Join('\0', [caller.Name, .. caller.Groups]);

    private static Caller Parse(string text)
    {
        string[] names = text.Split('\0');
        return new Caller(names[0], [.. names[1..]]);
    }

    private static string? ReadText(IHeaderDictionary headers, string name)
    {
        if (!headers.TryGetValue(name, out StringValues value))
            return null;
        string text = value.ToString();
        try
        {
            // gRPC clients leave out the padding.
            return Encoding.UTF8.GetString(Convert.FromBase64String(text.PadRight((text.Length + 3) / 4 * 4, '=')));
        }
        catch (FormatException)
        {
            throw ServerError.Invalid($"{name} cannot be read").ToException();
        }
    }
}
