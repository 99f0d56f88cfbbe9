using System.Runtime.CompilerServices;
using Grpc.Core;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Etcd;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Imports;

/// <summary>
/// Implements the steps of <c>regatta migrate</c>. Each step reads the import's progress from the target table, so it is safe to repeat
/// after any failure. Not thread-safe.
/// </summary>
/// <remarks>See docs/design/interfaces.md#moving-from-etcd.</remarks>
internal sealed class EtcdImport(EtcdReader etcd, RegattaClient client, string table, CommandContext context)
{
    /// <summary>
    /// The number of keys to compare before resuming an import, to check that the table was copied from this etcd cluster. Comparing
    /// cluster IDs is not enough, because different clusters can have the same ID.
    /// </summary>
    private const int ResumeCheckKeyCount = 1000;

    /// <summary>
    /// The TTL in seconds to use when an imported key's lease has already ended in etcd. It is only a placeholder, because a later etcd
    /// revision deletes the key.
    /// </summary>
    private const long ExpiredLeaseTtlSeconds = 60;

    private const int MaxCopyAttempts = 3;

    /// <summary>Counts consecutive failures. The limit does not apply while the command is following etcd's live changes.</summary>
    private const int MaxConsecutiveFailures = 60;

    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private readonly ImportVerifier _verifier = new(etcd, client, table);

    /// <summary>
    /// The number of retries left. Nothing is retried until both etcd and Regatta have answered once, because a failure before then
    /// probably means that an address is wrong.
    /// </summary>
    private int _retriesLeft;
    private bool _hasConnected;

    /// <summary>True once the table has been verified and etcd's changes are being applied as they happen.</summary>
    public bool IsApplyingLiveChanges { get; private set; }

    /// <summary>
    /// Copies etcd's keys to the table, or resumes an earlier import. Then applies etcd's newer changes and verifies the table.
    /// </summary>
    /// <param name="historyRevisions">
    /// The number of past revisions to include in a new copy. Revisions that etcd has compacted are left out.
    /// </param>
    /// <param name="restart">Whether to discard an unfinished import and start over.</param>
    /// <param name="follow">Whether to keep applying etcd's changes until cancelled, or until another process finishes the import.</param>
    /// <returns>
    /// The verified revision and the number of keys at that revision, or null if another process has finished the import.
    /// </returns>
    public async Task<(long Revision, long Keys)?> RunAsync(long historyRevisions, bool restart, bool follow, CancellationToken token)
    {
        ImportStatus initialStatus = await RetryAsync(() => GetStatusAsync(token), token);
        if (initialStatus.FinishedRevision > 0)
        {
            throw CreateError(
                $"the import of table {table} was finished at revision {initialStatus.FinishedRevision}",
                "to import again, run `regatta table delete` first");
        }

        // Both variables hold an import's ID (the target table's incarnation number), or 0 for none. `obsoleteId` is an unfinished import
        // to discard. `importId` is the import that this run has started, or has checked against this etcd cluster.
        (long obsoleteId, long importId) = (restart ? initialStatus.Incarnation : 0, 0);
        for (int attempt = 1; ; attempt++)
        {
            try
            {
                return await RetryAsync(AttemptAsync, token);
            }
            // etcd cannot supply the next revisions, so discard the import and start over with a full copy. However, an import left by an
            // earlier run might come from another etcd cluster. Discard it only if we have ruled that out, or if the operator asked for a
            // restart.
            catch (EtcdHistoryLostException e)
                when (attempt < MaxCopyAttempts && (importId != 0 || obsoleteId != 0 || initialStatus.Source.Length == 0))
            {
                ReportProgress($"{e.Message}; copying its newest revision");
                (historyRevisions, obsoleteId, importId, IsApplyingLiveChanges) = (0, importId != 0 ? importId : obsoleteId, 0, false);
            }
        }

        async Task<(long, long)?> AttemptAsync()
        {
            ImportStatus status = await GetStatusAsync(token);
            if (importId != 0 && status.Incarnation != importId)
                throw CreateError($"table {table} was deleted or replaced during its import", "");
            if (status.FinishedRevision > 0)
                return null;
            if (status.Source.Length == 0 || status.Incarnation == obsoleteId)
                status = await CopyAllKeysAsync(historyRevisions, obsoleteId, token);
            else
                await VerifySourceAsync(status, token);
            importId = status.Incarnation;
            return await ContinueAsync(status, follow, token);
        }
    }

    /// <summary>
    /// Finishes the import: applies etcd's remaining changes, verifies the table, and opens it for client writes. Safe to call again.
    /// </summary>
    /// <returns>The last imported revision.</returns>
    public Task<long> FinishAsync(CancellationToken token) => RetryAsync(
        async () =>
        {
            ImportStatus status = await GetStatusAsync(token);
            if (status.FinishedRevision == 0)
                status = await CutOverAsync(status, token);
            await ThrowIfEtcdChangedAsync(status, ExitCode.Applied, token);
            return status.FinishedRevision;
        },
        token);

    /// <summary>
    /// Verifies the import. If it is still in progress, compares the table with etcd. If it has finished, checks that no client has written
    /// to etcd since then.
    /// </summary>
    /// <returns>The revision that was checked, and the number of keys compared. The number is null for a finished import.</returns>
    public Task<(long Revision, long? Keys)> VerifyAsync(CancellationToken token) => RetryAsync<(long, long?)>(
        async () =>
        {
            ImportStatus status = await GetStatusAsync(token);
            ThrowIfSourceMismatch(status);
            if (status.FinishedRevision == 0)
            {
                (long revision, long keys, _) = await CheckCutOverAsync(await etcd.GetRevisionAsync(token), token);
                return (revision, keys);
            }

            await ThrowIfEtcdChangedAsync(status, ExitCode.Failed, token);
            return (status.FinishedRevision, null);
        },
        token);

    private static CommandException CreateError(string message, string hint) => new(ExitCode.Failed, message, hint);

    private static bool IsTransient(Exception e) => e
        is EtcdException { IsTransient: true }
        or RegattaException { Kind: not FailureKind.Refused }
        or RegattaException { Status: StatusCode.Aborted or StatusCode.Cancelled or StatusCode.ResourceExhausted };

    private async Task<T> RetryAsync<T>(Func<Task<T>> step, CancellationToken token)
    {
        for (string lastError = ""; ; await Task.Delay(RetryDelay, context.Clock, token))
        {
            try
            {
                return await step();
            }
            catch (Exception e) when (IsTransient(e) && (IsApplyingLiveChanges || _retriesLeft-- > 0))
            {
                if (e.Message != lastError)
                    ReportProgress($"{lastError = e.Message}; trying again");
            }
        }
    }

    private async Task<ImportStatus> GetStatusAsync(CancellationToken token)
    {
        await etcd.GetRevisionAsync(token);
        ImportStatus status = await client.Imports.StatusAsync(table, token);
        if (!_hasConnected)
            (_hasConnected, _retriesLeft) = (true, MaxConsecutiveFailures);
        return status;
    }

    private async Task<ImportStatus> CopyAllKeysAsync(long historyRevisions, long obsoleteId, CancellationToken token)
    {
        long revision = await etcd.FindOldestRevisionAsync(Math.Max(1, await etcd.GetRevisionAsync(token) - historyRevisions), token);
        ReportProgress($"copying revision {revision} of {etcd.SourceName} into table {table}");
        ImportLoadRequest request = new() { Table = table, Source = etcd.SourceName, Revision = revision, Restarts = obsoleteId };
        return await client.Imports.LoadAsync(request, ReadKeysAsync(revision, token), token);
    }

    private async IAsyncEnumerable<ImportedKey> ReadKeysAsync(long revision, [EnumeratorCancellation] CancellationToken token)
    {
        await foreach (IReadOnlyList<KeyValue> page in etcd.ReadKeysAsync(revision, token))
        {
            foreach (ImportedKey key in await AttachLeaseTtlsAsync(page, token))
                yield return key;
        }
    }

    /// <summary>
    /// Converts etcd's keys for import, and looks up the TTL of each key's lease. TTLs are not cached between calls, because etcd clients
    /// can reuse a lease ID.
    /// </summary>
    private async Task<IEnumerable<ImportedKey>> AttachLeaseTtlsAsync(IReadOnlyList<KeyValue> keys, CancellationToken token)
    {
        IReadOnlyDictionary<long, long> ttls = await etcd.GetLeaseTtlsAsync(keys.Select(static kv => kv.Lease), token);
        return keys.Select(kv => new ImportedKey
        {
            Kv = ImportVerifier.ToTableKey(kv),
            LeaseTtlSeconds = kv.Lease == 0 ? 0 : ttls.GetValueOrDefault(kv.Lease, ExpiredLeaseTtlSeconds),
        });
    }

    private async Task<(long Revision, long Keys)?> ContinueAsync(ImportStatus status, bool follow, CancellationToken token)
    {
        if (!IsApplyingLiveChanges)
        {
            status = await CatchUpAsync(status, await etcd.GetRevisionAsync(token), token);
            if (status.FinishedRevision > 0)
                return null;
            (long revision, long keys) = await _verifier.CompareAsync(long.MaxValue, token);
            if (!follow)
                return (revision, keys);
            ReportProgress($"verified {keys} keys at revision {revision}; following etcd until Ctrl-C");
            IsApplyingLiveChanges = true;
        }

        await CatchUpAsync(status, long.MaxValue, token);
        return null;
    }

    private async Task<ImportStatus> CatchUpAsync(ImportStatus status, long targetRevision, CancellationToken token)
    {
        while (status.Revision < targetRevision && status.FinishedRevision == 0)
        {
            await foreach (IReadOnlyList<Event> batch in etcd.ReadChangesAsync(status.Revision, targetRevision, prevKv: false, token))
            {
                IEnumerable<ImportedKey> changes = await AttachLeaseTtlsAsync([.. batch.Select(static change => change.Kv)], token);
                long lastRevision = batch[^1].Kv.ModRevision;
                try
                {
                    status = await client.Imports.ApplyAsync(table, status.Incarnation, changes, token);
                }
                catch (RegattaException e) when (e.Status == StatusCode.OutOfRange)
                {
                    throw new EtcdHistoryLostException(
                        $"the data that etcd changed in revision {lastRevision} is too large to import: {e.Message}");
                }

                _retriesLeft = MaxConsecutiveFailures;
                // If another process has advanced or finished the same import, stop this watch and continue from the table's current
                // status.
                if (status.Revision != lastRevision || status.FinishedRevision > 0)
                    break;
            }
        }

        return status;
    }

    private async Task<ImportStatus> CutOverAsync(ImportStatus status, CancellationToken token)
    {
        // The operator should have stopped etcd's clients by now, so etcd's current revision is the last one to import. If a lease expires
        // in etcd after that revision, the deletion of its keys is not imported.
        long lastRevision = await etcd.GetRevisionAsync(token);
        await VerifySourceAsync(status, token);
        status = await CatchUpAsync(status, lastRevision, token);
        if (status.FinishedRevision > 0)
            return status;
        (long revision, long keys, IReadOnlyDictionary<long, long> leases) = await CheckCutOverAsync(lastRevision, token);
        ReportProgress($"verified {keys} keys at revision {revision}; etcd has {leases.Count} leases");
        return await client.Imports.FinishAsync(
            new ImportFinishRequest { Table = table, Incarnation = status.Incarnation, Revision = revision },
            leases.Select(static lease => new LeaseInfo { Id = lease.Key, TtlSeconds = lease.Value }), token);
    }

    private async Task<(long Revision, long Keys, IReadOnlyDictionary<long, long> Leases)> CheckCutOverAsync(
        long lastRevision, CancellationToken token)
    {
        IReadOnlyDictionary<long, long> leases = await etcd.GetLeaseTtlsAsync(await etcd.ListLeaseIdsAsync(token), token);
        (long revision, long keys) = await _verifier.CompareAsync(long.MaxValue, token);
        if (await _verifier.FindEtcdWritesAfterAsync(lastRevision, token) is { } writes)
            throw CreateError($"clients are still writing to etcd: {writes}", "the import is not finished; stop them, and run this again");
        return (revision, keys, leases);
    }

    private async Task ThrowIfEtcdChangedAsync(ImportStatus status, int exitCode, CancellationToken token)
    {
        ThrowIfSourceMismatch(status);
        string? writes;
        try
        {
            writes = await _verifier.FindEtcdWritesAfterAsync(status.FinishedRevision, token);
        }
        catch (EtcdHistoryLostException e)
        {
            writes = $"they cannot be listed, because {e.Message}";
        }

        if (writes is not null)
        {
            throw new CommandException(
                exitCode,
                $"the import was finished at revision {status.FinishedRevision}, and table {table} lacks later changes of etcd: {writes}",
                "stop the clients that still use etcd, and reapply their writes to the table");
        }
    }

    /// <summary>Throws unless the table is a copy of this etcd cluster. Call this before applying changes to an existing table.</summary>
    private async Task VerifySourceAsync(ImportStatus status, CancellationToken token)
    {
        ThrowIfSourceMismatch(status);
        await _verifier.CompareAsync(ResumeCheckKeyCount, token);
    }

    private void ThrowIfSourceMismatch(ImportStatus status)
    {
        if (status.Source.Length == 0)
            throw CreateError($"there is no import into table {table}", "check the name, or run `regatta migrate start`");
        if (status.Source != etcd.SourceName)
            throw CreateError(
                $"table {table} was imported from {status.Source}, but you are connected to {etcd.SourceName}", "check --from");
        if (status.Obstacle.Length > 0)
            throw CreateError(status.Obstacle, "run `regatta migrate start --restart`");
    }

    private void ReportProgress(string progress) => context.StandardError.WriteLine("import: " + progress);
}
