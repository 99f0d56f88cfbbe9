namespace Regatta.Core.Apply;

internal sealed partial class CommandExecutor
{
    public StagedRevisionScheme RevisionScheme { get; private set; }

    private ReplicatedResult? ApplyIfValid(ReleaseCommand command, bool wantResult)
    {
        bool isValid = IsValid(command);
        if (isValid)
            Write(command);
        return wantResult ? new ReplicatedResult(Revision, isValid) : null;
    }

    private bool IsValid(ReleaseCommand command)
    {
        if (!IsLeaderSite || command.Incarnation != _incarnation)
            return false;
        if (command.NewRevision <= Revision)
            return false;
        if (RevisionScheme.IsStaged)
            return command.BaseRevision == Revision;

        bool startsStaging = command.Staging.StagedSinceRevision == command.NewRevision;
        return startsStaging && Leases.IsEmpty;
    }

    private CommandResult? Write(ReleaseCommand command)
    {
        _changes.Begin(Chain, command.NewRevision);
        _changes.WriteStagedRelease(command with { BaseRevision = Revision });
        (view.Revision, RevisionScheme) = (command.NewRevision, command.Staging);
        if (command.RevertsAbortedRelease)
            CompactRevision = Revision;
        if (command.Incarnation == _incarnation && command.NewEpoch > Epoch)
            Epoch = command.NewEpoch;
        foreach (HiddenRecord record in command.HiddenRecords)
            Batch.SetHiddenRecord(record.Id, record.Value.Span);
        Txn(new TxnCommand([], command.Operations, []), wantResult: false);
        EndRevision(command.Origin);
        return null;
    }

    // A staged table and each ring's copy of it may use only every 64th revision, each at a different offset (see Staging). These overloads
    // round the revision of an epoch change or a history break up to one that this table may use.
    private TableCommand AlignToRevisionSlot(EpochCommand command) => RevisionScheme.IsStaged
        ? new ReleaseCommand(_incarnation, Revision, RevisionScheme.NextRevision(Revision), RevisionScheme) { NewEpoch = command.Epoch }
        : command;

    private BreakCommand AlignToRevisionSlot(BreakCommand command) =>
        RevisionScheme.IsStaged ? command with { TargetRevision = RevisionScheme.NextRevision(command.TargetRevision - 1) } : command;
}
