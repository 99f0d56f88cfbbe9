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

internal static class ForwardedCallHeaders
{
    /// <summary>A client header that allows a read to be forwarded to the leader site if this site's data is too stale.</summary>
    public const string AllowForwardHeader = "regatta-forward";

    /// <summary>
    /// The header in which a client describes a write, like a commit message. The text is percent-encoded, and appears in the key's
    /// history.
    /// </summary>
    public const string WriteMessageHeader = "regatta-message";

    /// <summary>
    /// A header that tools such as the web console set, so that their reads and watches are ignored when judging the health of a staged
    /// release.
    /// </summary>
    public const string ObserverOnlyHeader = "regatta-observer";

    /// <summary>
    /// The header in which a client sends its application name, percent-encoded. The name identifies the application when it accepts or
    /// rejects a staged release.
    /// </summary>
    public const string ApplicationNameHeader = "regatta-application";

    /// <summary>The header in which a client names the site that it wants to change: the site's id in base64.</summary>
    public const string ExpectedSiteHeader = "regatta-expected-site";

    /// <summary>The header in which a client names a stream, so that it can renew the stream's token.</summary>
    public const string StreamIdHeader = "regatta-stream-id";

    /// <summary>Marks a forwarded call as a renewal of leases, so that a port without memory can admit it before reading it.</summary>
    public const string RenewalHeader = "regatta-renewal";

    // The header that identifies the original client of a forwarded call. It is binary, because names can contain any character. It is
    // trusted only on the replication port.
    private const string OriginalCallerHeader = "regatta-caller-bin";

    // The header that tells the leader site how far the follower site has replicated the table. Its format is INCARNATION.REVISION.CHAIN.
    // INCARNATION distinguishes tables that had the same name, and CHAIN is the hexadecimal hash of all changes up to REVISION.
    private const string ReplicatedPositionHeader = "regatta-followed-state";

    // The header that asks a site to relay a call to the leader site. Its format is RELAYS.KIND.EPOCH.SITE.BY. RELAYS counts the relays
    // passed so far. KIND is "repeatable" if the call is safe to retry, and otherwise "once". The last three fields describe the latest
    // epoch known to the originating site: its number, its leader site, and the site that started it.
    private const string RelayHeader = "regatta-relay";
    private const string IdempotentRelayKind = "repeatable";

    // The sites that a relayed call has passed through, one per line, in the same format as OriginalCallerHeader.
    private const string RelayPathHeader = "regatta-sites-bin";
    private const int MaxRelayPathChars = 2048;

    public static Metadata.Entry ToHeader(Caller caller) => new(OriginalCallerHeader, Encoding.UTF8.GetBytes(caller.JoinNames()));

    public static Metadata.Entry ToHeader(FollowerPosition state) =>
        new(ReplicatedPositionHeader, string.Create(
            CultureInfo.InvariantCulture, $"{state.Incarnation}.{state.Revision}.{state.Chain.Value:x}"));

    public static Metadata.Entry ToRelayPathHeader(IEnumerable<Caller> sites) =>
        new(RelayPathHeader, Encoding.UTF8.GetBytes(string.Concat(sites.Select(static site => site.JoinNames() + '\n'))));

    public static Metadata.Entry ToHeader(CallRelayOptions relay) => new(RelayHeader, string.Create(
        CultureInfo.InvariantCulture,
        $"{relay.HopCount}.{(relay.IsIdempotent ? IdempotentRelayKind : "once")}.{relay.Epoch.Number}.{relay.Epoch.Site:N}."
            + $"{relay.Epoch.PromotedBy:N}"));

    /// <summary>Whether a relay forwards this header or trailer unchanged, rather than dropping it or setting its own.</summary>
    public static bool IsForwardedByRelay(Metadata.Entry entry) => entry.Key == "authorization"
        || (entry.Key.StartsWith("regatta-", StringComparison.Ordinal)
            && entry.Key is not (RelayHeader or RelayPathHeader or FormatVersionHeaderHandler.HeaderName or WriteOutcomes.MetadataName));

    public static Caller ReadCaller(IHeaderDictionary headers) =>
        ReadText(headers, OriginalCallerHeader) is { } text ? ParseCaller(text) : Caller.Anonymous;

    /// <summary>Returns the sites that a relayed call passed through before it reached the immediate caller.</summary>
    public static IEnumerable<Caller> ReadRelayPath(IHeaderDictionary headers) => ReadText(headers, RelayPathHeader) switch
    {
        null => [],
        { Length: > MaxRelayPathChars } => throw ServerError.Invalid(
            $"the list of sites that forwarded this call (header {RelayPathHeader}) is longer than {MaxRelayPathChars} characters; "
                + "use fewer relays, or shorter names in the sites' certificates").ToException(),
        var text => text.Split('\n').SkipLast(1).Select(ParseCaller),
    };

    /// <summary>Null if there is no relay header, which means that the call is addressed to this site.</summary>
    public static CallRelayOptions? ReadRelayOptions(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(RelayHeader, out StringValues values))
            return null;
        return ParseRelayOptions(values.ToString()) ?? throw ServerError.Invalid(
            $"the header {RelayHeader} is malformed; it is only for calls between sites, so clients should leave it out").ToException();
    }

    private static CallRelayOptions? ParseRelayOptions(string header)
    {
        if (header.Split('.') is not [var relays, var kind, var epoch, var site, var by])
            return null;
        if (!int.TryParse(relays, NumberStyles.None, CultureInfo.InvariantCulture, out int count))
            return null;
        if (!long.TryParse(epoch, NumberStyles.None, CultureInfo.InvariantCulture, out long number))
            return null;
        if (!Guid.TryParse(site, out Guid siteId) || !Guid.TryParse(by, out Guid promotedBy))
            return null;
        return new CallRelayOptions(count, kind == IdempotentRelayKind, new SiteEpoch(number, siteId, promotedBy));
    }

    /// <summary>
    /// Parses the header that says how far the calling follower site has replicated the table. Returns null if the header is absent.
    /// </summary>
    public static FollowerPosition? ReadReplicatedPosition(IHeaderDictionary headers)
    {
        if (!headers.TryGetValue(ReplicatedPositionHeader, out StringValues values))
            return null;
        if (values.ToString().Split('.') is [var incarnation, var revision, var chain]
            && long.TryParse(incarnation, NumberStyles.None, CultureInfo.InvariantCulture, out long number)
            && long.TryParse(revision, NumberStyles.None, CultureInfo.InvariantCulture, out long revisionNumber)
            && UInt128.TryParse(chain, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out UInt128 hash))
            return new FollowerPosition(number, revisionNumber, new ChainHash(hash));
        throw ServerError.Invalid(
            $"the header {ReplicatedPositionHeader} is malformed (\"{values}\"); it is only for calls between sites, "
                + "so clients should leave it out").ToException();
    }

    private static Caller ParseCaller(string text)
    {
        string[] names = text.Split('\0');
        return Caller.Create(names[0], [.. names[1..]]);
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
