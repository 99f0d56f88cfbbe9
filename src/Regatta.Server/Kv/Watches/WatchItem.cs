using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

internal closed record WatchItem
{
    /// <summary>With this batch, all events up to <c>Revision</c> have been sent, unless <c>IsRevisionComplete</c> is false.</summary>
    /// <param name="IsRevisionComplete">False if more events of <paramref name="Revision"/> follow in a later batch.</param>
    /// <param name="Chain">The running hash of the table's history up to the last fully sent revision, or null if unknown.</param>
    public sealed record Events(ImmutableArray<WatchEvent> Items, long Revision, bool IsRevisionComplete, ChainHash? Chain) : WatchItem
    {
        /// <summary>The cache of encoded bytes, shared by all watches that get these events. Null if only one watch gets them.</summary>
        public EncodedEventCache? EncodingCache { get; private init; }

        /// <summary>The approximate memory use of the events in bytes, excluding previous values.</summary>
        internal long Bytes
        {
            get
            {
                long bytes = 0;
                foreach (ref readonly WatchEvent change in Items.AsSpan())
                    bytes += change.MemoryBytes;
                return bytes;
            }
        }

        /// <param name="items">The events of one or more whole revisions. Must not be empty.</param>
        internal static Events FromRevisions(ImmutableArray<WatchEvent> items, EncodedEventCache? encodings = null) =>
            new(items, items[^1].Revision, IsRevisionComplete: true, items[^1].RevisionInfo.Chain) { EncodingCache = encodings };

        internal Events With(ImmutableArray<WatchEvent> items) => new(items, Revision, IsRevisionComplete, Chain);
    }

    /// <summary>A progress notification: all events up to <paramref name="Revision"/> have been sent.</summary>
    /// <param name="Chain">The running hash of the table's history up to the last fully sent revision, or null if unknown.</param>
    public sealed record Progress(long Revision, ChainHash? Chain) : WatchItem;

    public sealed record Ended(WatchEndReason Reason) : WatchItem;
}

internal closed record WatchEndReason
{
    /// <param name="OldestRevision">The oldest revision that a watch can start at.</param>
    public sealed record Compacted(long OldestRevision) : WatchEndReason;

    /// <summary>A snapshot replaced the table's state, or the table was closed. The client can try to resume.</summary>
    public sealed record Replaced : WatchEndReason;

    /// <summary>The client resumed from a history that this table does not have: the hash that it sent differs from the table's.</summary>
    public sealed record OtherHistory : WatchEndReason;

    /// <summary>The watch was started in one ring of a staged table, but this node serves a different ring.</summary>
    public sealed record OtherRing : WatchEndReason;

    /// <summary>The table could not be read.</summary>
    public sealed record Failed(Exception Cause) : WatchEndReason;
}
