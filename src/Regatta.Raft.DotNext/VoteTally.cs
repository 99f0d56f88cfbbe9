using System.Diagnostics.CodeAnalysis;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Counts the answers to a candidate's vote or pre-vote requests, and cancels the remaining requests once the outcome is certain; those
/// members count as unavailable. DotNext waits for all answers, so one hung node would otherwise use up every election's time. Thread-safe.
/// </summary>
[SuppressMessage("Design", "CA1001", Justification = "A source without a timer holds no resources.")]
internal sealed class VoteTally(int members)
{
    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _decided = new();
    private readonly HashSet<long> _asked = [];
    private int _for;
    private int _against;

    /// <summary>Cancelled when the outcome is certain.</summary>
    public CancellationToken Decided => _decided.Token;

    /// <returns>False: the member was asked already, so a new election has begun.</returns>
    public bool TryAsk(long nodeId)
    {
        lock (_gate)
            return _asked.Add(nodeId);
    }

    public void Count(bool isFor)
    {
        lock (_gate)
        {
            if (isFor)
                _for++;
            else
                _against++;
            int majority = (members / 2) + 1;
            if (_for < majority && _against <= members - majority)
                return;
        }

        _decided.Cancel();
    }
}

/// <summary>
/// Holds the current <c>VoteTally</c> for a group's votes or pre-votes, and starts a new one when a member is asked again. Thread-safe.
/// </summary>
internal sealed class VoteTallies(int members)
{
    private readonly Lock _gate = new();
    private VoteTally _current = new(members);

    /// <summary>The tally for the next request to this member.</summary>
    public VoteTally Ask(long nodeId)
    {
        lock (_gate)
        {
            if (!_current.TryAsk(nodeId))
            {
                _current = new VoteTally(members);
                _current.TryAsk(nodeId);
            }

            return _current;
        }
    }
}
