using System.Diagnostics.CodeAnalysis;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Cancels pending calls to the old Raft leader when a new one is elected. The calls could otherwise hang, because an unresponsive leader
/// may keep its connection open. Thread-safe.
/// </summary>
[SuppressMessage("Design", "CA1001",
    Justification = "The source has no timer, so it holds no resources, and other threads may still link to its token.")]
internal sealed class LeadershipToken
{
    private readonly Lock _gate = new();
    private long _leader;
    private CancellationTokenSource _over = new();

    /// <summary>Records the current leader. If it has changed, cancels the calls to the previous one.</summary>
    /// <param name="leader">The leader's node id. The value 0 (no leader known) is ignored.</param>
    public void Begin(long leader)
    {
        CancellationTokenSource over;
        lock (_gate)
        {
            if (leader == 0 || leader == _leader)
                return;
            _leader = leader;
            over = _over;
            _over = new CancellationTokenSource();
        }

        _ = over.CancelAsync();
    }

    /// <summary>
    /// Returns a token that is cancelled when another node replaces <paramref name="leader"/>. If the given node is not the last known
    /// leader, the token is never cancelled.
    /// </summary>
    public CancellationToken TokenOf(long leader)
    {
        lock (_gate)
            return leader == _leader ? _over.Token : CancellationToken.None;
    }
}
