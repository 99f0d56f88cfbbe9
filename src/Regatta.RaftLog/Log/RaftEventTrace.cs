using System.Diagnostics;
using System.Globalization;
using System.Text;
using Regatta.Core;
using Regatta.Raft.Loop;

namespace Regatta.RaftLog.Log;

/// <summary>
/// Writes a node's Raft events to a text trace, so that a run can be checked against the specification (spec/Regatta.Spec/RaftTrace.fs
/// explains the events). Thread-safe.
/// </summary>
/// <remarks>
/// Each event is one line: <c>[time] [node] [sequence] [event] [group] [arguments]</c>. The time is the machine's monotonic clock in
/// nanoseconds, so traces of several processes can be merged. The sequence number counts the lines since the node started. An event is
/// traced before other nodes can observe it, but a table's readers may observe it slightly earlier. If the process is killed, the last line
/// may be incomplete.
/// </remarks>
/// <param name="memberCount">Number of nodes in the site, this one included.</param>
/// <param name="output">The stream that receives the trace, one write per line.</param>
internal sealed class RaftEventTrace(long node, int memberCount, Stream output) : IConsensusTrace, IDisposable
{
    private readonly Lock _gate = new();
    private readonly StringBuilder _line = new();
    private long _sequence;
    private bool _isClosed;

    /// <summary>Each run of the node gets its own file.</summary>
    /// <exception cref="IOException">The file cannot be created.</exception>
    public static RaftEventTrace Open(string directory, long node, int memberCount)
    {
        Directory.CreateDirectory(directory);
        string name = string.Create(CultureInfo.InvariantCulture, $"node-{node}-{Stopwatch.GetTimestamp():D20}.trace");
        FileStream file = new(Path.Combine(directory, name), FileMode.CreateNew, FileAccess.Write, FileShare.Read, bufferSize: 0);
        return new RaftEventTrace(node, memberCount, file);
    }

    public void RecordStarted(long groupCommits) => Write("began", memberCount, groupCommits);

    public void RecordOpened(long group, in HardState state, long last, long lastTerm, long commit) =>
        Write("opened", group, state.Term, state.Vote, state.SnapshotIndex, state.SnapshotTerm, last, lastTerm, commit);

    /// <summary>
    /// Records log operations that were queued. They are visible in the log now, and become durable with the next group commit.
    /// </summary>
    public void RecordQueued(ReadOnlySpan<LogOp> ops)
    {
        if (ops[0].Group == LogKey.SyncCounterGroup)
            return;
        lock (_gate)
        {
            BeginLine("wrote").Append(CultureInfo.InvariantCulture, $" {ops[0].Group}");
            foreach (ref readonly LogOp op in ops)
                Append(op);
            EndLine();
        }
    }

    /// <summary>Operations queued after this event belong to the next group commit.</summary>
    public void RecordSyncStarted(long groupCommit) => Write("taken", groupCommit);

    public void RecordSynced(long groupCommit) => Write("synced", groupCommit);

    public void RecordElected(long group, long term) => Write("won", group, term);

    /// <summary>
    /// Records that this node is about to acknowledge entries to the leader of the given term. Its log is synced, and matches the leader's,
    /// up to the given index.
    /// </summary>
    public void RecordAckSent(long group, long term, long index) => Write("matched", group, term, index);

    public void RecordAckReceived(long group, long term, long member, long index) => Write("counted", group, term, member, index);

    public void RecordCommitted(long group, long index) => Write("committed", group, index);

    /// <param name="states">
    /// The newly applied revisions, each with the hash of the table's history at that revision. The latest revision comes first. Earlier
    /// ones are included only if they are still in the changelog.
    /// </param>
    public void RecordApplied(long group, long index, ReadOnlySpan<(long Revision, ChainHash Chain)> states)
    {
        lock (_gate)
        {
            BeginLine("applied").Append(CultureInfo.InvariantCulture, $" {group} {index}");
            foreach ((long revision, ChainHash chain) in states)
                _line.Append(CultureInfo.InvariantCulture, $" {revision} {chain}");
            EndLine();
        }
    }

    /// <summary>Later events are ignored.</summary>
    public void Dispose()
    {
        lock (_gate)
        {
            _isClosed = true;
            output.Dispose();
        }
    }

    private void Write(string eventName, params ReadOnlySpan<long> numbers)
    {
        lock (_gate)
        {
            BeginLine(eventName);
            foreach (long number in numbers)
                _line.Append(CultureInfo.InvariantCulture, $" {number}");
            EndLine();
        }
    }

    private StringBuilder BeginLine(string eventName) =>
        _line.Clear().Append(CultureInfo.InvariantCulture, $"{Stopwatch.GetTimestamp()} {node} {++_sequence} {eventName}");

    private void Append(in LogOp op)
    {
        if (op.Record is null)
        {
            _line.Append(CultureInfo.InvariantCulture, $" delete {op.Index} {op.DeleteEndIndex - 1}");
        }
        else if (op.Index != LogKey.HardStateIndex)
        {
            _line.Append(
                CultureInfo.InvariantCulture, $" put {op.Index} {LogRecord.ReadTerm(op.Record)} {LogRecord.ReadChecksum(op.Record)}");
        }
        else
        {
            if (HardState.Decode(op.Record, op.Group, out HardState state) is { } fault)
                throw new InvalidDataException($"Group {op.Group}: a record of term and vote is being written, and {fault}.");
            _line.Append(CultureInfo.InvariantCulture, $" hard {state.Term} {state.Vote} {state.SnapshotIndex} {state.SnapshotTerm}");
        }
    }

    private void EndLine()
    {
        if (_isClosed)
            return;
        try
        {
            output.Write(Encoding.ASCII.GetBytes(_line.Append('\n').ToString()));
        }
        catch (IOException)
        {
            // If the trace cannot be written, stop tracing and keep the node running.
            _isClosed = true;
        }
    }
}
