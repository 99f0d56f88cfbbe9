namespace Regatta.Core.Apply;

// This part grants, checkpoints and revokes leases.
internal sealed partial class CommandExecutor
{
    private long LeaseScope => LeaseClock.ScopeOf(_incarnation, Epoch, Break);

    private TxnRefusal? Grant(GrantLeaseCommand command)
    {
        if (Leases.Contains(command.Id))
            return TxnRefusal.LeaseExists;
        Leases.Grant(command.Id, command.Ttl, CurrentEntry.Index, Batch);
        if (command.EndsWithLastKey)
            Leases.SetCheckpoint(command.Id, new LeaseCheckpoint(LeaseScope, DeadlineMs: 0, EndsWithLastKey: true), Batch);
        return null;
    }

    private TxnRefusal? Checkpoint(CheckpointLeasesCommand command)
    {
        // The leader of another term or scope might have renewed the leases since the command was built.
        long scope = LeaseScope;
        if (command.RequiredTerm != CurrentEntry.Term || command.Clock.Scope != scope)
            return TxnRefusal.LeaseNotFound;
        Batch.SetLeaseClock(command.Clock);
        foreach ((long id, long grantIndex, long deadline) in command.Deadlines)
        {
            if (Leases.Contains(id) && Leases.GrantIndexOf(id) == grantIndex)
                Leases.SetCheckpoint(id, Leases.CheckpointOf(id).In(scope) with { DeadlineMs = deadline }, Batch);
        }

        return null;
    }

    private CommandResult? Revoke(RevokeLeaseCommand command, bool wantResult)
    {
        if (!CanRevoke(command))
        {
            view.Revision--;
            return ToResult(TxnRefusal.LeaseNotFound, wantResult);
        }

        foreach (ReadOnlyMemory<byte> key in Leases.KeysOf(command.Id))
            DeleteKey(key, wantPrevious: false);
        Leases.Remove(command.Id, Batch);
        if (_changes.IsEmpty)
            view.Revision--;
        return ToResult(null, wantResult);
    }

    private bool CanRevoke(RevokeLeaseCommand command)
    {
        if (!Leases.Contains(command.Id))
            return false;
        bool isInTerm = command.RequiredTerm == 0 || command.RequiredTerm == CurrentEntry.Term;
        bool isSameGrant = command.GrantIndex == 0 || command.GrantIndex == Leases.GrantIndexOf(command.Id);
        return isInTerm && isSameGrant;
    }
}
