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
    /// <summary>A client header that allows a read to be forwarded to the leader site if this site's data is too stale.</summary>
    public const string Forward = "regatta-forward";

    /// <summary>
    /// The header in which a client describes a write, like a commit message. The text is percent-encoded, and appears in the key's
    /// history.
    /// </summary>
    public const string Message = "regatta-message";

    /// <summary>
    /// A header that tools such as the web console set, so that their reads and watches are ignored when judging the health of a staged
    /// release.
    /// </summary>
    public const string Observer = "regatta-observer";

    /// <summary>
    /// The header in which a client sends its application name, percent-encoded. The name identifies the application when it accepts or
    /// rejects a staged release.
    /// </summary>
    public const string Application = "regatta-application";

    /// <summary>The header in which a client names the site that it wants to change: the site's id in base64.</summary>
    public const string ExpectedSite = "regatta-expected-site";

    // The header that identifies the original client of a forwarded call. It is binary, because names can contain any character. It is
    // trusted only on the replication port.
    private const string CallerName = "regatta-caller-bin";

    // The header that tells the leader site how far the follower site has replicated the table. Its format is INCARNATION.REVISION.CHAIN.
    // INCARNATION distinguishes tables that had the same name, and CHAIN is the hexadecimal hash of all changes up to REVISION.
    private const string StateName = "regatta-followed-state";

    // The header that asks a site to relay a call to the leader site. Its format is RELAYS.KIND.EPOCH.SITE.BY. RELAYS counts the relays
    // passed so far. KIND is "repeatable" if the call is safe to retry, and otherwise "once". The last three fields describe the latest
    // epoch known to the originating site: its number, its leader site, and the site that started it.
    private const string OrderName = "regatta-relay";
    private const string Repeatable = "repeatable";

    // The sites that a relayed call has passed through, one per line, in the same format as the CallerName header.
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

    /// <summary>Whether a relay forwards this header or trailer unchanged, rather than dropping it or setting its own.</summary>
    public static bool IsPassedOn(Metadata.Entry entry) => entry.Key == "authorization"
        || (entry.Key.StartsWith("regatta-", StringComparison.Ordinal)
            && entry.Key is not (OrderName or SitesName or FormatVersionHeader.Name or WriteOutcomes.MetadataName));

    public static Caller ReadCaller(IHeaderDictionary headers) => ReadText(headers, CallerName) is { } text ? Parse(text) : Caller.Unknown;

    /// <summary>Returns the sites that a relayed call passed through before it reached the immediate caller.</summary>
    public static IEnumerable<Caller> ReadSites(IHeaderDictionary headers) => ReadText(headers, SitesName) switch
    {
        null => [],
        { Length: > MostSitesLength } => throw ServerError.Invalid(
            $"the list of sites that forwarded this call (header {SitesName}) is longer than {MostSitesLength} characters; "
                + "use fewer relays, or shorter names in the sites' certificates").ToException(),
        var text => text.Split('\n').SkipLast(1).Select(Parse),
    };

    /// <summary>Parses the relay header. Null if there is none, which means that the call is addressed to this site.</summary>
    public static RelayOrder? ReadOrder(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(OrderName, out StringValues values))
            return null;
        return values.ToString().Split('.') is [var relays, var kind, var epoch, var site, var by]
            && int.TryParse(relays, NumberStyles.None, CultureInfo.InvariantCulture, out int count)
            && long.TryParse(epoch, NumberStyles.None, CultureInfo.InvariantCulture, out long number)
            && Guid.TryParse(site, out Guid leading) && Guid.TryParse(by, out Guid beginning)
            ? new RelayOrder(count, kind == Repeatable, new SiteEpoch(number, leading, beginning))
            : throw ServerError.Invalid(
                $"the header {OrderName} is malformed; it is only for calls between sites, so clients should leave it out").ToException();
    }

    /// <summary>
    /// Parses the header that says how far the calling follower site has replicated the table. Returns null if the header is absent.
    /// </summary>
    public static FollowedState? ReadState(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(StateName, out StringValues values))
            return null;
        return values.ToString().Split('.') is [var incarnation, var revision, var chain]
            && long.TryParse(incarnation, NumberStyles.None, CultureInfo.InvariantCulture, out long number)
            && long.TryParse(revision, NumberStyles.None, CultureInfo.InvariantCulture, out long at)
            && UInt128.TryParse(chain, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out UInt128 hash)
            ? new FollowedState(number, at, new ChainHash(hash))
            : throw ServerError.Invalid(
                $"the header {StateName} is malformed (\"{values}\"); it is only for calls between sites, "
                    + "so clients should leave it out").ToException();
    }

    private static string Text(Caller caller) => string.Join('\0', [caller.Name, .. caller.Groups]);

    private static Caller Parse(string text)
    {
        string[] names = text.Split('\0');
        return Caller.Of(names[0], [.. names[1..]]);
    }

    private static string? ReadText(IHeaderDictionary headers, string name)
    {
        if (!headers.TryGetValue(name, out StringValues value))
            return null;
        string text = value.ToString();
        try
        {
            // Restore the base64 padding, which gRPC clients omit.
            return Encoding.UTF8.GetString(Convert.FromBase64String(text.PadRight((text.Length + 3) / 4 * 4, '=')));
        }
        catch (FormatException)
        {
            throw ServerError.Invalid($"the header {name} is malformed: its value must be base64").ToException();
        }
    }
}
