namespace Regatta.Core.Apply;

// The part of TableStep that applies the commands of staged releases.
internal sealed partial class TableStep
{
    public Staging Staging { get; private set; }

    private ReplicatedResult? Begin(ReleaseCommand command, bool wantResult)
    {
        bool begins = Leads && command.Incarnation == _incarnation && command.Revision > Revision
            && (Staging.IsStaged ? command.Before == Revision : command.Staging.Since == command.Revision && Leases.IsEmpty);
        if (begins)
            Write(command);
        return wantResult ? new ReplicatedResult(Revision, begins) : null;
    }

    private CommandResult? Write(ReleaseCommand command)
    {
        _changes.Begin(Chain, command.Revision);
        _changes.Release(command with { Before = Revision });
        (view.Revision, Staging) = (command.Revision, command.Staging);
        if (command.Retracts)
            Compacted = Revision;
        if (command.Incarnation == _incarnation && command.Epoch > Epoch)
            Epoch = command.Epoch;
        foreach (HiddenRecord record in command.Records)
            Batch.SetHidden(record.Id, record.Value.Span);
        Txn(new TxnCommand([], command.Operations, []), wantResult: false);
        EndCommand(command.Origin);
        return null;
    }

    // A staged table and each ring's copy of it may use only every 64th revision, each at a different offset (see Staging). These overloads
    // round the revision of an epoch change or a history break up to one that this table may use.
    private TableCommand InSlot(EpochCommand command) => Staging.IsStaged
        ? new ReleaseCommand(_incarnation, Revision, Staging.After(Revision), Staging) { Epoch = command.Epoch }
        : command;

    private BreakCommand InSlot(BreakCommand command) =>
        Staging.IsStaged ? command with { Revision = Staging.After(command.Revision - 1) } : command;
}
