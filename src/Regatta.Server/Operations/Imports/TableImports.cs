using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Operations.Imports;

/// <summary>
/// Continues and finishes the imports that <see cref="ImportSnapshotLoader"/> has begun, at the leader site. The table's revision is the
/// only record of progress, so any node can take the next call, and every call can be repeated. Thread-safe.
/// </summary>
/// <remarks>See docs/design/interfaces.md#moving-from-etcd.</remarks>
internal sealed partial class TableImports(
    Authorizer access, TableCatalogue catalogue, ReconciledTables reconciled, ServedTables served, SiteLeadership leadership,
    WriteGate gate, IGroupHost groups, CallDeadlinePool deadlines, ServerOptions options, TimeProvider time, ILogger<TableImports> logger)
{
    /// <summary>
    /// The maximum size of a batch of imported changes. This also keeps each revision small enough for one replication message, which
    /// follower sites limit to 64 MiB by default.
    /// </summary>
    private const int MaxBatchBytes = 32 << 20;

    // The memory of the objects around a change's key and value, until its batch is applied.
    private const int ChangeOverheadBytes = 256;

    private const int MaxLeasesPerRequest = 1000;

    private static readonly ServerError NotLeaderSiteError = ServerError.FailedPrecondition(
        "this node cannot import tables, because its site is not the leader site; use a node of the leader site");

    private static readonly ServerError TablesDisabledError = ServerError.FailedPrecondition(
        "this node cannot import tables, because its tables.enabled setting is false; set it to true, or use another node");

    /// <param name="isAudited">If false, only denied calls are audited. An entry per revision would flood the log.</param>
    /// <exception cref="ServerException">The caller is not allowed to import this table, or this node does not accept imports.</exception>
    public void Admit(Call call, string name, bool isAudited)
    {
        if (isAudited)
            access.Authorize(call, RequiredAccess.Admin(name));
        else if (access.CheckAndAudit(call, [RequiredAccess.Admin(name)]) is { } refusal)
            throw refusal.ToException();
        access.CheckTablesToken(call);
        served.ThrowIfClosed();
        if (TableName.Validate(name) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        gate.ThrowIfHoldingWrites();
        if (!leadership.IsLeaderSite)
            throw NotLeaderSiteError.ToException();
        if (!options.TablesEnabled)
            throw TablesDisabledError.ToException();
    }

    /// <summary>Wraps the source of a stream's requests, so that each is admitted like the first. Rights can end meanwhile.</summary>
    public Func<CancellationToken, Task<T>> AdmitEach<T>(Call call, string name, Func<CancellationToken, Task<T>> receive) => async token =>
    {
        T request = await receive(token);
        Admit(call, name, isAudited: false);
        return request;
    };

    public async Task<ImportStatus> GetStatusAsync(Call call, string name)
    {
        Admit(call, name, isAudited: false);
        using CallDeadline deadline = deadlines.Start(call);
        return (await FindAsync(name, deadline))?.Status ?? new ImportStatus();
    }

    /// <summary>
    /// Applies a batch of imported changes, which can span several requests. Changes nothing if the import has finished, or if the batch
    /// does not directly follow the table's current revision.
    /// </summary>
    /// <param name="receive">Receives the client's next request. Called after each request that has <c>more</c> set.</param>
    public async Task<ImportStatus> ApplyAsync(
        Call call, ImportApplyRequest first, Func<CancellationToken, Task<ImportApplyRequest>> receive, CancellationToken cancellationToken)
    {
        Admit(call, first.Table, isAudited: false);
        receive = AdmitEach(call, first.Table, receive);
        List<ImportedKey> changes = [.. first.Changes];
        long bytes = first.CalculateSize();
        for (ImportApplyRequest part = first; part.More && bytes <= MaxBatchBytes; bytes += part.CalculateSize())
        {
            ThrowIfTooMany(changes.Count);
            ReserveBatch(call, bytes + ((long)changes.Count * ChangeOverheadBytes));
            part = await receive(cancellationToken);
            changes.AddRange(part.Changes);
        }

        if (bytes > MaxBatchBytes)
            throw new ServerException(ErrorKind.OutOfRange,
                $"a batch of imported changes is larger than {MaxBatchBytes >> 20} MiB; send fewer revisions at a time");

        using CallDeadline deadline = deadlines.Start(call);
        (_, ServedTable table, ImportStatus status) = await FindAsync(first.Table, first.Incarnation, deadline);
        ReplicatedBatch batch = ImportedKeyConverter.ToBatch(table.Incarnation, changes, table.RequestLimits);
        if (status.FinishedRevision > 0 || status.Revision != batch.BaseRevision)
            return status;
        // Check for low disk space here. ProposeAsync skips that check for a ReplicatedBatch, because such a batch normally holds changes
        // from the leader site, which a follower site cannot refuse.
        if (groups.DiskShortage is { } shortage)
            throw new ServerException(ErrorKind.DiskFull, $"the import cannot continue until disk space is freed: {shortage}");
        ProposalOutcome outcome = await gate.AwaitAndConfirmWitnessLeaseAsync(table.Group.ProposeAsync(batch, deadline.Token), deadline);
        ReplicatedResult result = outcome.ResultOrThrow<ReplicatedResult>(deadline);
        status.Revision = result.Revision;
        if (result.IsApplied)
            return status;
        return (await FindAsync(first.Table, first.Incarnation, deadline)).Status;
    }

    public async Task<ImportStatus> FinishAsync(Call call, ImportFinishRequest request)
    {
        Admit(call, request.Table, isAudited: true);
        if (request.Leases.Count > MaxLeasesPerRequest)
            throw ServerError.Invalid(
                $"cannot finish the import: the request has {request.Leases.Count} leases, and the limit is {MaxLeasesPerRequest}")
                .ToException();
        if (request.Leases.FirstOrDefault(static lease => lease.Id == 0 || !ImportedKeyConverter.IsValidTtl(lease.TtlSeconds))
            is { } invalid)
            throw ServerError.Invalid(
                $"cannot finish the import: lease {invalid.Id:x} with ttl_seconds {invalid.TtlSeconds} is invalid; "
                + $"a lease needs a non-zero id, and ttl_seconds from 1 to {LeaseOperations.MaxTtlSeconds}").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        (CatalogueTable entry, ServedTable table, ImportStatus status) = await FindAsync(request.Table, request.Incarnation, deadline);
        if (status.FinishedRevision > 0)
            return status;
        if (status.Revision != request.Revision)
            throw ConflictError(
                $"is at revision {status.Revision}, not the expected {request.Revision}; stop other imports of this table, then try again");
        await GrantLeasesAsync(table, request.Leases, deadline);
        if (request.More)
            return status;
        ProposalOutcome outcome = await catalogue.FinishImportAsync(entry, request.Revision, deadline.Token);
        TxnResult finished = outcome.ResultOrThrow<TxnResult>(deadline);
        if (!finished.Succeeded)
            throw ConflictError("was replaced, or another client finished the import first; try again to find out which");
        LogFinished(table.Name, request.Revision);
        status.FinishedRevision = request.Revision;
        return status;

        ServerException ConflictError(string detail) => new(ErrorKind.Aborted, $"cannot finish the import: table '{table.Name}' {detail}");
    }

    public async Task<ServedTable> WaitUntilServedAsync(CatalogueTable entry, CallDeadline deadline)
    {
        await reconciled.WaitForCatalogueRevisionAsync(entry.ModRevision, deadline.Token);
        ServedTable table = served.GetEvenIfSyncing(ByteString.CopyFromUtf8(entry.Name));
        if (table.Incarnation.Number != entry.IncarnationNumber)
            throw ServerError.TableClosed.ToException();
        await table.WaitForInitialSyncAsync(time, deadline.Token);
        await table.Group.BarrierBeforeWriteAsync(deadline);
        return table;
    }

    /// <summary>
    /// Charges the parts of a batch to the call, which otherwise pays only for its latest request. It cannot wait, because it has them in
    /// memory. The charge is capped, so that one batch of any size fits.
    /// </summary>
    private static void ReserveBatch(Call call, long bytes)
    {
        // Release the earlier charge: only a connection's sole reservation may exceed its share.
        call.ReplyMemory.TrimReservation(0);
        if (!call.ReplyMemory.TryReserve(Math.Min(bytes, call.ReplyMemory.MaxReplyBytes / 2)))
        {
            throw new ServerException(
                ErrorKind.ResourceExhausted,
                "the node has no memory for these imported changes; nothing was written; try again, or raise limits.max-call-bytes");
        }
    }

    /// <summary>Tiny changes take far more memory than their bytes, which the capped charge does not bound.</summary>
    private void ThrowIfTooMany(int changeCount)
    {
        long maxCount = options.HeapBytes / 4 / ChangeOverheadBytes;
        if (changeCount <= maxCount)
            return;
        throw new ServerException(
            ErrorKind.OutOfRange,
            $"a batch has more than {maxCount} imported changes; send fewer revisions at a time, or give the node more memory");
    }

    /// <summary>Grants the leases that the table does not have yet, and verifies that the existing ones have the expected TTL.</summary>
    private static async Task GrantLeasesAsync(ServedTable table, IReadOnlyList<LeaseInfo> leases, CallDeadline deadline)
    {
        Dictionary<long, long> ttlById = leases.Select(static lease => lease.Id).Distinct()
            .Select(table.Group.Reader.ReadLease).OfType<TableLease>()
            .ToDictionary(static lease => lease.Id, static lease => lease.TtlSeconds);
        if (leases.FirstOrDefault(lease => ttlById.GetValueOrDefault(lease.Id, lease.TtlSeconds) != lease.TtlSeconds) is { } mismatch)
        {
            throw ServerError.FailedPrecondition(
                $"cannot finish the import: lease {mismatch.Id:x} has a TTL of {ttlById[mismatch.Id]} seconds in the imported table, "
                + $"but {mismatch.TtlSeconds} in etcd; restart the import with `regatta migrate start --restart`").ToException();
        }

        foreach (ProposalOutcome outcome in await Task.WhenAll(leases.Where(lease => !ttlById.ContainsKey(lease.Id)).Select(
            lease => table.Group.ProposeAsync(new GrantLeaseCommand(lease.Id, lease.TtlSeconds), deadline.Token).AsTask())))
        {
            // Accept LeaseExists: an earlier call whose outcome was unknown might have granted the lease in the meantime.
            if (outcome.Result is not (AcceptedResult or TxnRefusedResult { Reason: TxnRefusal.LeaseExists }))
                throw RaftErrors.FromProposal(outcome, deadline);
        }
    }

    /// <exception cref="ServerException">The table was deleted or replaced during the import, or the import cannot continue.</exception>
    private async Task<ImportedTable> FindAsync(string name, long incarnation, CallDeadline deadline) =>
        await FindAsync(name, deadline) switch
        {
            { Status.Obstacle: { Length: > 0 } error } => throw ServerError.FailedPrecondition(error).ToException(),
            { Entry.Import: not null } import when import.Entry.IncarnationNumber == incarnation => import,
            _ => throw ServerError.FailedPrecondition(
                $"table '{name}' was deleted or replaced during its import; to import it again, run `regatta migrate start`").ToException(),
        };

    private async Task<ImportedTable?> FindAsync(string name, CallDeadline deadline)
    {
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        if (catalogue.Find(name) is not { } entry)
            return null;
        ServedTable table = await WaitUntilServedAsync(entry, deadline);
        ITableReader reader = table.Group.Reader;
        // Read the revision first, and then confirm that the import has not ended in the meantime. Once it ends, clients can write, so the
        // revision could be that of a client's write rather than an imported one.
        ImportStatus status =
            new() { Incarnation = entry.IncarnationNumber, Revision = reader.Revision, Source = entry.Import?.Source ?? "" };
        await catalogue.Group.BarrierBeforeWriteAsync(deadline);
        if (catalogue.Find(name) != entry)
            throw ServerError.Unavailable($"table '{name}' changed while its import status was being read; try again").ToException();
        status.FinishedRevision = entry.Import?.Finished ?? 0;
        if (entry.IsImporting && (reader.Break != default || !leadership.IsNewInEpoch(table)))
            status.Obstacle =
                $"after a promotion or a recovery, the revisions of table '{name}' no longer match the source: restart the import";
        return new ImportedTable(entry, table, status);
    }

    [LoggerMessage(LogLevel.Information, "Import of table {Table} finished at revision {Revision}; clients can write")]
    private partial void LogFinished(string table, long revision);

    private sealed record ImportedTable(CatalogueTable Entry, ServedTable Table, ImportStatus Status);
}
