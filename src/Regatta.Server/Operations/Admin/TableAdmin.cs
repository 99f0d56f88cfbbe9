using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Routing;
using Regatta.Tables;

namespace Regatta.Server.Operations.Admin;

/// <summary>
/// Creates, deletes and lists tables. A change is made at the leader site, and completes when this node has opened or removed the table.
/// Its errors match those of Go Regatta, for compatibility. Thread-safe.
/// </summary>
internal sealed class TableAdmin(
    Authorizer access, TableCatalogue catalogue, ReconciledTables reconciled, TableCapacityCheck admission, ServedTables served,
    TableDeletionFence deletionFence, WriteGate gate, LeaderSiteRouter router, SessionConsistency sessions, ForwardedTableChanges forwarded,
    CallDeadlinePool deadlines)
{
    /// <returns>The id of the table's Raft group.</returns>
    public async Task<long> CreateAsync(Call call, string name)
    {
        AdmitChange(call, name);
        if (TableName.Validate(name) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        return await router.RunAsync(call, ByteString.Empty, RunLocallyAsync, deadline => forwarded.CreateAsync(call, name, deadline));

        async ValueTask<long> RunLocallyAsync(CallDeadline deadline)
        {
            // Skip the table limit check if the table exists, so that the error is "already exists" rather than "too many tables".
            if (served.Snapshot.Find(name) is not null)
                return CatalogueKeys.ToGroupId(await CreateAsync(name, deadline));
            return CatalogueKeys.ToGroupId(await admission.RunAsync(() => CreateAsync(name, deadline), deadline.Token));
        }
    }

    public async Task DeleteAsync(Call call, string name)
    {
        AdmitChange(call, name);
        await router.RunAsync(call, ByteString.Empty, RunLocallyAsync, ForwardAsync);

        async ValueTask<bool> RunLocallyAsync(CallDeadline deadline)
        {
            long revision = await DeleteAsync(call, name, deadline);
            await WaitForReconcileAsync(revision, deadline, $"table '{name}' is deleted; its data is still being removed");
            return true;
        }

        async Task<bool> ForwardAsync(CallDeadline deadline)
        {
            await forwarded.DeleteAsync(call, name, deadline);
            return true;
        }
    }

    /// <summary>Lists all tables, sorted by name.</summary>
    public async Task<ImmutableArray<CatalogueTable>> ListAsync(Call call)
    {
        if (call.IsFromSite)
            throw new ServerException(ErrorKind.UnknownMethod,
                "tables cannot be listed on the replication port; connect to the client API port (api.address)");
        access.AuthorizeListing(call);
        access.CheckTablesToken(call);
        served.ThrowIfNoCatalogue();
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        return catalogue.Read().Tables;
    }

    private void AdmitChange(Call call, string name)
    {
        access.AuthorizeTableChange(call, name);
        served.ThrowIfClosed();
        if (name.Length == 0)
            throw ServerError.Invalid("name must be set").ToException();
        sessions.ThrowIfOtherDeployment(call, ByteString.CopyFromUtf8(name));
    }

    /// <returns>The new table's incarnation number.</returns>
    private async Task<long> CreateAsync(string name, CallDeadline deadline)
    {
        long epoch = catalogue.Epoch.Number;
        ProposalOutcome outcome = await gate.AwaitAndConfirmWitnessLeaseAsync(catalogue.CreateAsync(name, epoch, deadline.Token), deadline);
        TxnResult created = outcome.ResultOrThrow<TxnResult>(deadline);
        if (!created.Succeeded)
            throw ServerError.Invalid("table already exists").ToException();
        long incarnation = CatalogueKeys.IncarnationNumber(epoch, created.Revision);
        await WaitUntilReadyAsync(name, incarnation, deadline);
        return incarnation;
    }

    private async Task WaitUntilReadyAsync(string name, long incarnation, CallDeadline deadline)
    {
        string message = $"table '{name}' is created, but does not accept writes yet";
        await WaitForReconcileAsync(CatalogueKeys.CreateRevisionOf(incarnation), deadline, message);
        ServedTableSet tables = served.Snapshot;
        // If the new table is neither open nor faulted, another client has already deleted it. The creation still counts as successful.
        if (tables.Find(name) is { } table && table.Incarnation.Number == incarnation)
            await WaitUntilWritableAsync(table, deadline, message);
        else if (tables.Faults.TryGetValue(name, out ServerError? fault))
            throw AppliedError(
                $"the table is created, but {fault.Message}", fault.Kind == ErrorKind.Unavailable ? ErrorKind.Unknown : fault.Kind);
    }

    private static async Task WaitUntilWritableAsync(ServedTable table, CallDeadline deadline, string message)
    {
        await table.Group.WaitForRevisionAsync(table.FirstRevision, deadline.Token).AsTask()
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        BarrierOutcome outcome = await table.Group.ReadBarrierAsync(deadline.Token);
        if (outcome.Succeeded)
            return;
        // Do not return UNAVAILABLE or pass on the read barrier's error message. Either could suggest that the call had no effect, but the
        // table was created.
        throw deadline.Token.IsCancellationRequested ? deadline.ExpiredError(message, WriteOutcome.Applied) : AppliedError(message);
    }

    private async Task WaitForReconcileAsync(long revision, CallDeadline deadline, string message)
    {
        try
        {
            await reconciled.WaitForCatalogueRevisionAsync(revision, deadline.Token);
        }
        catch (TableClosedException)
        {
            throw AppliedError("this node is stopping: " + message);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(message, WriteOutcome.Applied);
        }
    }

    private static ServerException AppliedError(string message, ErrorKind kind = ErrorKind.Unknown) =>
        new(kind, message, WriteOutcome.Applied);

    private async Task ThrowIfStagedAsync(string name, CallDeadline deadline)
    {
        // Always allow deleting a damaged table. A deleted draft or ring table is then recreated from its staged table.
        if (served.Snapshot.Faults.ContainsKey(name)
            || served.Snapshot.Find(StagedTableNames.TableOf(name)) is not { Group.Reader.RevisionScheme.IsStaged: true } table)
            return;
        await table.Group.BarrierBeforeWriteAsync(deadline);
        if (table.Group.Reader.RevisionScheme.IsStaged)
        {
            string reason = name == table.Name ? "it uses staged releases" : $"it belongs to '{table.Name}', which uses staged releases";
            throw ServerError.FailedPrecondition(
                $"cannot delete table '{name}': {reason}; first turn them off with `regatta release remove {table.Name}`")
                .ToException();
        }
    }

    private async Task<long> DeleteAsync(Call call, string name, CallDeadline deadline)
    {
        while (true)
        {
            await catalogue.Group.BarrierBeforeWriteAsync(deadline);
            CatalogueTable table = catalogue.Find(name)
                ?? throw (ServerError.TableNotFound(name) with { Kind = ErrorKind.InvalidArgument }).ToException();
            await ThrowIfStagedAsync(name, deadline);
            await deletionFence.AnnounceDeletionAsync(table, call.IsDryRun, deadline.Token);
            call.EndIfDryRun();
            ProposalOutcome outcome = await gate.AwaitAndConfirmWitnessLeaseAsync(
                catalogue.DeleteAsync(table, served.Snapshot.Find(name)?.Group.Reader.Revision ?? 0, deadline.Token), deadline);
            TxnResult deleted = outcome.ResultOrThrow<TxnResult>(deadline);
            // If the transaction failed, the table was deleted (and perhaps recreated) after the read above, so try again.
            if (deleted.Succeeded)
                return deleted.Revision;
        }
    }
}
