using System.Buffers.Text;
using Regatta.Api.Messages;
using Regatta.Server.Kv.Reads;

namespace Regatta.Api.Http.Kv;

/// <summary>Formats and parses the opaque, URL-safe tokens with which clients resume a watch or a listing.</summary>
/// <remarks>
/// An event id is a text of <see cref="WatchPositions"/>. A listing's cursor is <c>EVENT_ID.LAST_KEY</c>, and its ETag is
/// <c>EVENT_ID.CONTENT_TAG</c>.
/// </remarks>
internal sealed class ResumeTokens(WatchPositions positions)
{
    public static string Format(ListCursor cursor) =>
        $"{WatchPositions.Format(cursor.WatchOrigin)}.{Base64Url.EncodeToString(cursor.LastKey.Span)}";

    public static string FormatListingTag(WatchResumePoint origin, string content) => $"{WatchPositions.Format(origin)}.{content}";

    /// <summary>
    /// Returns the position from which a client can watch for changes to a key listing that it has cached. The position comes from the
    /// listing's ETag, which has the form <c>EVENT_ID.CONTENT_TAG</c>.
    /// </summary>
    /// <returns>Null if the ETag is malformed, or if the listing has changed (CONTENT_TAG differs from <c>content</c>).</returns>
    public WatchResumePoint? ParseListingTag(string tag, string content) =>
        tag.Split('.') is [var id, var contentTag] && contentTag == content ? positions.Parse(id) : null;

    public WatchResumePoint ParseEventId(string text) =>
        positions.Parse(text)
        ?? throw KvHttpRequest.InvalidArgumentError("malformed event id; send the id of an event, or the event_id of a listing, unchanged");

    public ListCursor ParseCursor(string text)
    {
        if (text.Split('.') is [var id, var key] && positions.Parse(id) is { } origin && Base64Url.IsValid(key))
            return new ListCursor(origin, Base64Url.DecodeFromChars(key));
        throw KvHttpRequest.InvalidArgumentError("malformed cursor; send the next_cursor of the previous page unchanged");
    }
}
