using System.Buffers.Binary;
using System.Buffers.Text;
using System.Globalization;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;

namespace Regatta.Api.Http.Kv;

/// <summary>Formats and parses the opaque, URL-safe tokens with which clients resume a watch or a listing.</summary>
/// <remarks>
/// An event id is <c>HISTORY-INCARNATION-CHAIN-REVISION-SKIP</c>. The first two fields identify the table, CHAIN is an optional hash of its
/// history, and SKIP counts the events of REVISION that the client already has. A listing's cursor is <c>EVENT_ID.LAST_KEY</c>, and its
/// ETag is <c>EVENT_ID.CONTENT_TAG</c>.
/// <para>
/// HISTORY is the deployment's history id XOR the epoch.
/// </para>
/// </remarks>
internal sealed class ResumeTokens(TableCatalogue catalogue)
{
    public static string Format(WatchResumePoint point)
    {
        UInt128 history = ToNumber(point.Incarnation.History) ^ (ulong)point.Epoch;
        return $"{history:x32}-{point.Incarnation.Number}-{point.Start.Chain}-{point.Start.Revision}-{point.Start.EventsToSkip}";
    }

    public static string Format(ListCursor cursor) => $"{Format(cursor.WatchOrigin)}.{Base64Url.EncodeToString(cursor.LastKey.Span)}";

    public static string FormatListingTag(WatchResumePoint origin, string content) => $"{Format(origin)}.{content}";

    /// <summary>
    /// Returns the position from which a client can watch for changes to a key listing that it has cached. The position comes from the
    /// listing's ETag, which has the form <c>EVENT_ID.CONTENT_TAG</c>.
    /// </summary>
    /// <returns>Null if the ETag is malformed, or if the listing has changed (CONTENT_TAG differs from <c>content</c>).</returns>
    public WatchResumePoint? ParseListingTag(string tag, string content) =>
        tag.Split('.') is [var id, var contentTag] && contentTag == content ? ParseResumePoint(id) : null;

    public WatchResumePoint ParseEventId(string text) =>
        ParseResumePoint(text)
        ?? throw KvHttpRequest.InvalidArgumentError("malformed event id; send the id of an event, or the event_id of a listing, unchanged");

    public ListCursor ParseCursor(string text)
    {
        if (text.Split('.') is [var id, var key] && ParseResumePoint(id) is { } origin && Base64Url.IsValid(key))
            return new ListCursor(origin, Base64Url.DecodeFromChars(key));
        throw KvHttpRequest.InvalidArgumentError("malformed cursor; send the next_cursor of the previous page unchanged");
    }

    private static UInt128 ToNumber(Guid id) => BinaryPrimitives.ReadUInt128BigEndian(id.ToByteArray(bigEndian: true));

    private static WatchStart? ParseStart(string chain, string revision, string skip)
    {
        UInt128 hash = 0;
        if (chain != "" && !UInt128.TryParse(chain, NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out hash))
            return null;
        if (!long.TryParse(revision, out long nextRevision) || nextRevision <= 0 || !int.TryParse(skip, out int skipCount))
            return null;
        return new WatchStart(nextRevision, skipCount, chain == "" ? null : new ChainHash(hash));
    }

    private WatchResumePoint? ParseResumePoint(string text)
    {
        if (text.Split('-') is not [var history, var incarnation, var chain, var revision, var skip])
            return null;
        if (!Guid.TryParseExact(history, "N", out Guid id) || !long.TryParse(incarnation, out long number))
            return null;
        if (ParseStart(chain, revision, skip) is not { } start)
            return null;
        UInt128 epoch = ToNumber(id) ^ ToNumber(catalogue.HistoryId);
        bool isFromThisDeployment = epoch <= SiteEpoch.MaxRank;
        if (isFromThisDeployment)
            return new WatchResumePoint(new Incarnation(catalogue.HistoryId, number), (long)epoch, start);
        return new WatchResumePoint(new Incarnation(id, number), Epoch: 0, start);
    }
}
