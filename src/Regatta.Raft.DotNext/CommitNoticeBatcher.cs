using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Sends followers the new commit indexes of the groups that this node leads, so that they apply entries without waiting for the next
/// AppendEntries or heartbeat. Notices of all groups are batched, with one message in flight per node. The next heartbeat makes up for a
/// lost notice. Thread-safe.
/// </summary>
internal sealed class CommitNoticeBatcher
{
    private readonly PeerSender[] _senders;

    /// <param name="timeout">How long to wait for a node's reply before sending it the next batch anyway.</param>
    public CommitNoticeBatcher(SiteMembers members, TimeSpan timeout, TimeProvider time)
    {
        _senders = members.IsSingleNode ? [] : [.. members.Peers.Select(peer => new PeerSender(peer, timeout, time))];
    }

    public void Broadcast(CommitNotice notice)
    {
        foreach (PeerSender sender in _senders)
            sender.Add(notice);
    }

    /// <param name="findLog">Returns a group's log, or null if the group is not running on this node.</param>
    /// <exception cref="InvalidDataException">The bytes are malformed; nothing was changed.</exception>
    public static async ValueTask ReceiveAsync(ReadOnlyMemory<byte> message, Func<long, EntryLog?> findLog)
    {
        foreach (CommitNotice notice in Decode(message))
        {
            if (findLog(notice.Group) is { } log)
                await log.OnLeaderCommitAsync(notice.Term, notice.Index).ConfigureAwait(false);
        }
    }

    internal static byte[] Encode(IReadOnlyCollection<CommitNotice> notices)
    {
        long[] numbers = new long[3 * notices.Count];
        int count = 0;
        foreach (CommitNotice notice in notices)
        {
            numbers[count++] = notice.Group;
            numbers[count++] = notice.Term;
            numbers[count++] = notice.Index;
        }

        return PeerMessageCodec.EncodeNumbers(numbers);
    }

    private static CommitNotice[] Decode(ReadOnlyMemory<byte> message) =>
        [.. PeerMessageCodec.DecodeRows(message, 3).Select(static row => new CommitNotice(row[0], TermBound.Validate(row[1]), row[2]))];

    private sealed class PeerSender(IPeer peer, TimeSpan timeout, TimeProvider time) : IThreadPoolWorkItem
    {
        private readonly Lock _gate = new();
        private readonly Dictionary<long, CommitNotice> _pendingNotices = [];
        private bool _isSending;

        public void Add(CommitNotice notice)
        {
            lock (_gate)
            {
                _pendingNotices[notice.Group] = notice;
                if (_isSending)
                    return;
                _isSending = true;
            }

            // Put the send at the back of the thread pool's global queue, so that the work ahead of it can add more notices to the batch.
            ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
        }

        void IThreadPoolWorkItem.Execute() => _ = DeliverAsync();

        private async Task DeliverAsync()
        {
            while (TakeBatch() is { } message)
            {
                using CancellationTokenSource deadline = new(timeout, time);
                try
                {
                    await peer.CallAsync(0, PeerMethod.Commits, message, deadline.Token).ConfigureAwait(false);
                }
                catch (Exception e) when (e is PeerUnavailableException or PeerCallException or OperationCanceledException)
                {
                    // Ignore the failure, because the next heartbeat also carries the commit index.
                }
            }
        }

        private byte[]? TakeBatch()
        {
            lock (_gate)
            {
                _isSending = _pendingNotices.Count > 0;
                if (!_isSending)
                    return null;
                byte[] message = Encode(_pendingNotices.Values);
                _pendingNotices.Clear();
                return message;
            }
        }
    }
}

/// <param name="Term">The sender's term as leader.</param>
internal readonly record struct CommitNotice(long Group, long Term, long Index);
