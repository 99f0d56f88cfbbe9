using System.Diagnostics.CodeAnalysis;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Counts the replies to a candidate's vote or pre-vote requests. Once the outcome is certain, cancels the remaining requests and treats
/// those members as unavailable. DotNext waits for all replies, so one hung node would otherwise make every election time out. Thread-safe.
/// </summary>
[SuppressMessage("Design", "CA1001", Justification = "A source without a timer holds no resources.")]
internal sealed class VoteTally(int memberCount)
{
    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _decided = new();
    private readonly HashSet<long> _requestedNodes = [];
    private int _grantedCount;
    private int _rejectedCount;

    /// <summary>A token that is cancelled as soon as the candidate has won a majority, or can no longer win one.</summary>
    public CancellationToken Decided => _decided.Token;

    /// <returns>False if the member was already asked, which means that a new election has begun.</returns>
    public bool TryRegister(long nodeId)
    {
        lock (_gate)
            return _requestedNodes.Add(nodeId);
    }

    public void RecordVote(bool isGranted)
    {
        lock (_gate)
        {
            if (isGranted)
                _grantedCount++;
            else
                _rejectedCount++;
            int majority = (memberCount / 2) + 1;
            if (_grantedCount < majority && _rejectedCount <= memberCount - majority)
                return;
        }

        _decided.Cancel();
    }
}

/// <summary>
/// Holds the <c>VoteTally</c> of a group's current vote or pre-vote. A second request to the same member indicates a new election, and
/// starts a new tally. Thread-safe.
/// </summary>
internal sealed class CurrentVoteTally(int memberCount)
{
    private readonly Lock _gate = new();
    private VoteTally _current = new(memberCount);

    public VoteTally Register(long nodeId)
    {
        lock (_gate)
        {
            if (!_current.TryRegister(nodeId))
            {
                _current = new VoteTally(memberCount);
                _current.TryRegister(nodeId);
            }

            return _current;
        }
    }
}
