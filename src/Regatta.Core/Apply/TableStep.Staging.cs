namespace Regatta.Core.Apply;

// Applies the commands of staged releases, which roll a table's changes out to one ring (group of sites) at a time.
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

    // A staged table and its rings (the copies that groups of sites read) use disjoint revision numbers, because clients see them under one
    // name. These overloads give an epoch change or a history break a revision number that belongs to this table.
    private TableCommand InSlot(EpochCommand command) => Staging.IsStaged
        ? new ReleaseCommand(_incarnation, Revision, Staging.After(Revision), Staging) { Epoch = command.Epoch }
        : command;

    private BreakCommand InSlot(BreakCommand command) =>
        Staging.IsStaged ? command with { Revision = Staging.After(command.Revision - 1) } : command;
}
