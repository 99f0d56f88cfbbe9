using System.Diagnostics.CodeAnalysis;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Cancels calls to a leader when another node becomes the leader. An unresponsive leader may keep its connection open and never answer.
/// Thread-safe.
/// </summary>
[SuppressMessage("Design", "CA1001",
    Justification = "The source has no timer, so it holds no resources, and other threads may still link to its token.")]
internal sealed class LeadershipToken
{
    private readonly Lock _gate = new();
    private long _leader;
    private CancellationTokenSource _over = new();

    /// <param name="leader">The new leader; 0 (no leader known) cancels nothing.</param>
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

    /// <summary>Cancelled when a node other than <paramref name="leader"/> becomes the leader.</summary>
    public CancellationToken TokenOf(long leader)
    {
        lock (_gate)
            return leader == _leader ? _over.Token : CancellationToken.None;
    }
}
