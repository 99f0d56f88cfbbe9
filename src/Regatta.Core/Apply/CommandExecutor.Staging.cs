namespace Regatta.Core.Apply;

internal sealed partial class CommandExecutor
{
    public StagedRevisionScheme Staging { get; private set; }

    private ReplicatedResult? ApplyIfValid(ReleaseCommand command, bool wantResult)
    {
        bool isValid = IsLeaderSite && command.Incarnation == _incarnation && command.Revision > Revision
            && (Staging.IsStaged
                ? command.BaseRevision == Revision
                : command.Staging.StagedSinceRevision == command.Revision && Leases.IsEmpty);
        if (isValid)
            Write(command);
        return wantResult ? new ReplicatedResult(Revision, isValid) : null;
    }

    private CommandResult? Write(ReleaseCommand command)
    {
        _changes.Begin(Chain, command.Revision);
        _changes.WriteStagedRelease(command with { BaseRevision = Revision });
        (view.Revision, Staging) = (command.Revision, command.Staging);
        if (command.RevertsAbortedRelease)
            CompactRevision = Revision;
        if (command.Incarnation == _incarnation && command.Epoch > Epoch)
            Epoch = command.Epoch;
        foreach (HiddenRecord record in command.HiddenRecords)
            Batch.SetHiddenRecord(record.Id, record.Value.Span);
        Txn(new TxnCommand([], command.Operations, []), wantResult: false);
        EndCommand(command.Origin);
        return null;
    }

    // A staged table and each ring's copy of it may use only every 64th revision, each at a different offset (see Staging). These overloads
    // round the revision of an epoch change or a history break up to one that this table may use.
    private TableCommand AlignToRevisionSlot(EpochCommand command) => Staging.IsStaged
        ? new ReleaseCommand(_incarnation, Revision, Staging.NextRevision(Revision), Staging) { Epoch = command.Epoch }
        : command;

    private BreakCommand AlignToRevisionSlot(BreakCommand command) =>
        Staging.IsStaged ? command with { Revision = Staging.NextRevision(command.Revision - 1) } : command;
}
