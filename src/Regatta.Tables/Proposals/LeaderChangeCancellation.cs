using System.Diagnostics.CodeAnalysis;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Cancels pending calls to the old Raft leader when a new one is elected. The calls could otherwise hang, because an unresponsive leader
/// may keep its connection open. Thread-safe.
/// </summary>
[SuppressMessage("Design", "CA1001",
    Justification = "The source has no timer, so it holds no resources, and other threads may still link to its token.")]
internal sealed class LeaderChangeCancellation
{
    private readonly Lock _gate = new();
    private long _leaderId;
    private CancellationTokenSource _cancellation = new();

    /// <param name="leader">The leader's node id. The value 0 (no leader known) is ignored.</param>
    public void SetLeader(long leader)
    {
        CancellationTokenSource previous;
        lock (_gate)
        {
            if (leader == 0 || leader == _leaderId)
                return;
            _leaderId = leader;
            previous = _cancellation;
            _cancellation = new CancellationTokenSource();
        }

        _ = previous.CancelAsync();
    }

    /// <summary>
    /// Returns a token that is cancelled when another node replaces <paramref name="leader"/>. If the given node is not the last known
    /// leader, the token is never cancelled.
    /// </summary>
    public CancellationToken GetToken(long leader)
    {
        lock (_gate)
            return leader == _leaderId ? _cancellation.Token : CancellationToken.None;
    }
}
