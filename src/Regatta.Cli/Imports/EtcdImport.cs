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
/// <remarks>See docs/design/decisions/0040.</remarks>
internal sealed class EtcdImport(EtcdReader etcd, RegattaClient client, string table, CommandContext context)
{
    /// <summary>
    /// The number of keys to compare before resuming an import, to check that the table was copied from this etcd cluster. Comparing
    /// cluster IDs is not enough, because different clusters can have the same ID.
    /// </summary>
    private const int SampleKeys = 1000;

    /// <summary>
    /// The TTL in seconds to use when an imported key's lease has already ended in etcd. It is only a placeholder, because a later etcd
    /// revision deletes the key.
    /// </summary>
    private const long EndedLeaseTtl = 60;

    private const int MostCopies = 3;

    /// <summary>
    /// The number of consecutive failures after which the command gives up. The limit does not apply while the command is following etcd's
    /// live changes.
    /// </summary>
    private const int MostFailures = 60;

    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private readonly ImportCheck _check = new(etcd, client, table);

    /// <summary>
    /// The number of retries left. Nothing is retried until both etcd and Regatta have answered once, because a failure before then
    /// probably means that an address is wrong.
    /// </summary>
    private int _retries;
    private bool _hasAnswered;

    /// <summary>True once the table has been verified and etcd's changes are being applied as they happen.</summary>
    public bool IsFollowing { get; private set; }

    /// <summary>
    /// Copies etcd's keys to the table, or resumes an earlier import. Then applies etcd's newer changes and verifies the table.
    /// </summary>
    /// <param name="history">The number of past revisions to include in a new copy. Revisions that etcd has compacted are left out.</param>
    /// <param name="restarts">Whether to discard an unfinished import and start over.</param>
    /// <param name="follows">Whether to keep applying etcd's changes until cancelled, or until another process finishes the import.</param>
    /// <returns>
    /// The verified revision and the number of keys at that revision, or null if another process has finished the import.
    /// </returns>
    public async Task<(long Revision, long Keys)?> RunAsync(long history, bool restarts, bool follows, CancellationToken token)
    {
        ImportStatus found = await RepeatAsync(() => StatusAsync(token), token);
        if (found.FinishedRevision > 0)
        {
            throw Failed(
                $"the import of table {table} was finished at revision {found.FinishedRevision}",
                "to import again, run `regatta table delete` first");
        }

        // Both variables hold an import's ID (the target table's incarnation number), or 0 for none. `obsolete` is an unfinished import to
        // discard. `own` is the import that this run has started, or has checked against this etcd cluster.
        (long obsolete, long own) = (restarts ? found.Incarnation : 0, 0);
        for (int copies = 1; ; copies++)
        {
            try
            {
                return await RepeatAsync(AttemptAsync, token);
            }
            // etcd cannot supply the next revisions, so discard the import and start over with a full copy. However, an import left by an
            // earlier run might come from another etcd cluster. Discard it only if we have ruled that out, or if the operator asked for a
            // restart.
            catch (HistoryLostException e) when (copies < MostCopies && (own != 0 || obsolete != 0 || found.Source.Length == 0))
            {
                Report($"{e.Message}; copying its newest revision");
                (history, obsolete, own, IsFollowing) = (0, own != 0 ? own : obsolete, 0, false);
            }
        }

        async Task<(long, long)?> AttemptAsync()
        {
            ImportStatus status = await StatusAsync(token);
            if (own != 0 && status.Incarnation != own)
                throw Failed($"table {table} was deleted or replaced during its import", "");
            if (status.FinishedRevision > 0)
                return null;
            if (status.Source.Length == 0 || status.Incarnation == obsolete)
                status = await CopyAsync(history, obsolete, token);
            else
                await ThrowIfOtherAsync(status, token);
            own = status.Incarnation;
            return await ContinueAsync(status, follows, token);
        }
    }

    /// <summary>
    /// Finishes the import: applies etcd's remaining changes, verifies the table, and opens it for client writes. Safe to call again.
    /// </summary>
    /// <returns>The last imported revision.</returns>
    public Task<long> FinishAsync(CancellationToken token) => RepeatAsync(
        async () =>
        {
            ImportStatus status = await StatusAsync(token);
            if (status.FinishedRevision == 0)
                status = await SwitchAsync(status, token);
            await ThrowIfWrittenAsync(status, ExitCode.Applied, token);
            return status.FinishedRevision;
        },
        token);

    /// <summary>
    /// Verifies the import. If it is still in progress, compares the table with etcd. If it has finished, checks that no client has written
    /// to etcd since then.
    /// </summary>
    /// <returns>The revision that was checked, and the number of keys compared. The number is null for a finished import.</returns>
    public Task<(long Revision, long? Keys)> VerifyAsync(CancellationToken token) => RepeatAsync<(long, long?)>(
        async () =>
        {
            ImportStatus status = await StatusAsync(token);
            ThrowIfOtherSource(status);
            if (status.FinishedRevision == 0)
                return await _check.CompareAsync(long.MaxValue, token);
            await ThrowIfWrittenAsync(status, ExitCode.Failed, token);
            return (status.FinishedRevision, null);
        },
        token);

    private static CommandException Failed(string message, string hint) => new(ExitCode.Failed, message, hint);

    private static bool IsTransient(Exception e) => e
        is EtcdException { IsTransient: true }
        or RegattaException { Kind: not FailureKind.Refused }
        or RegattaException { Status: StatusCode.Aborted or StatusCode.Cancelled or StatusCode.ResourceExhausted };

    private async Task<T> RepeatAsync<T>(Func<Task<T>> step, CancellationToken token)
    {
        for (string reported = ""; ; await Task.Delay(RetryDelay, context.Clock, token))
        {
            try
            {
                return await step();
            }
            catch (Exception e) when (IsTransient(e) && (IsFollowing || _retries-- > 0))
            {
                if (e.Message != reported)
                    Report($"{reported = e.Message}; trying again");
            }
        }
    }

    private async Task<ImportStatus> StatusAsync(CancellationToken token)
    {
        await etcd.RevisionAsync(token);
        ImportStatus status = await client.Imports.StatusAsync(table, token);
        if (!_hasAnswered)
            (_hasAnswered, _retries) = (true, MostFailures);
        return status;
    }

    private async Task<ImportStatus> CopyAsync(long history, long restarts, CancellationToken token)
    {
        long revision = await etcd.OldestAsync(Math.Max(1, await etcd.RevisionAsync(token) - history), token);
        Report($"copying revision {revision} of {etcd.Source} into table {table}");
        ImportLoadRequest request = new() { Table = table, Source = etcd.Source, Revision = revision, Restarts = restarts };
        return await client.Imports.LoadAsync(request, KeysAsync(revision, token), token);
    }

    private async IAsyncEnumerable<ImportedKey> KeysAsync(long revision, [EnumeratorCancellation] CancellationToken token)
    {
        await foreach (IReadOnlyList<KeyValue> page in etcd.KeysAsync(revision, token))
        {
            foreach (ImportedKey key in await WithLeasesAsync(page, token))
                yield return key;
        }
    }

    /// <summary>
    /// Converts etcd's keys for import, and looks up the TTL of each key's lease. TTLs are not cached between calls, because etcd clients
    /// can reuse a lease ID.
    /// </summary>
    private async Task<IEnumerable<ImportedKey>> WithLeasesAsync(IReadOnlyList<KeyValue> keys, CancellationToken token)
    {
        IReadOnlyDictionary<long, long> ttls = await etcd.TtlsAsync(keys.Select(static kv => kv.Lease), token);
        return keys.Select(kv => new ImportedKey
        {
            Kv = ImportCheck.Convert(kv),
            LeaseTtlSeconds = kv.Lease == 0 ? 0 : ttls.GetValueOrDefault(kv.Lease, EndedLeaseTtl),
        });
    }

    private async Task<(long Revision, long Keys)?> ContinueAsync(ImportStatus status, bool follows, CancellationToken token)
    {
        if (!IsFollowing)
        {
            status = await CatchUpAsync(status, await etcd.RevisionAsync(token), token);
            if (status.FinishedRevision > 0)
                return null;
            (long revision, long keys) = await _check.CompareAsync(long.MaxValue, token);
            if (!follows)
                return (revision, keys);
            Report($"verified {keys} keys at revision {revision}; following etcd until Ctrl-C");
            IsFollowing = true;
        }

        await CatchUpAsync(status, long.MaxValue, token);
        return null;
    }

    /// <summary>Applies etcd's changes until the table reaches the given revision, or the import is finished.</summary>
    private async Task<ImportStatus> CatchUpAsync(ImportStatus status, long until, CancellationToken token)
    {
        while (status.Revision < until && status.FinishedRevision == 0)
        {
            await foreach (IReadOnlyList<Event> batch in etcd.ChangesAsync(status.Revision, until, withPrevious: false, token))
            {
                IEnumerable<ImportedKey> changes = await WithLeasesAsync([.. batch.Select(static change => change.Kv)], token);
                long last = batch[^1].Kv.ModRevision;
                try
                {
                    status = await client.Imports.ApplyAsync(table, status.Incarnation, changes, token);
                }
                catch (RegattaException e) when (e.Status == StatusCode.OutOfRange)
                {
                    throw new HistoryLostException($"the data that etcd changed in revision {last} is too large to import: {e.Message}");
                }

                _retries = MostFailures;
                // If another process has advanced or finished the same import, stop this watch and continue from the table's current
                // status.
                if (status.Revision != last || status.FinishedRevision > 0)
                    break;
            }
        }

        return status;
    }

    private async Task<ImportStatus> SwitchAsync(ImportStatus status, CancellationToken token)
    {
        // The operator should have stopped etcd's clients by now, so etcd's current revision is the last one to import. If a lease expires
        // in etcd after that revision, the deletion of its keys is not imported.
        long last = await etcd.RevisionAsync(token);
        await ThrowIfOtherAsync(status, token);
        status = await CatchUpAsync(status, last, token);
        if (status.FinishedRevision > 0)
            return status;
        IReadOnlyDictionary<long, long> leases = await etcd.TtlsAsync(await etcd.LeasesAsync(token), token);
        (long revision, long keys) = await _check.CompareAsync(long.MaxValue, token);
        if (await _check.FindWritesAsync(last, token) is { } writes)
            throw Failed($"clients are still writing to etcd: {writes}", "the import is not finished; stop them, and run this again");
        Report($"verified {keys} keys at revision {revision}; etcd has {leases.Count} leases");
        return await client.Imports.FinishAsync(
            new ImportFinishRequest { Table = table, Incarnation = status.Incarnation, Revision = revision },
            leases.Select(static lease => new LeaseInfo { Id = lease.Key, TtlSeconds = lease.Value }), token);
    }

    private async Task ThrowIfWrittenAsync(ImportStatus status, int exitCode, CancellationToken token)
    {
        ThrowIfOtherSource(status);
        string? writes;
        try
        {
            writes = await _check.FindWritesAsync(status.FinishedRevision, token);
        }
        catch (HistoryLostException e)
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
    private async Task ThrowIfOtherAsync(ImportStatus status, CancellationToken token)
    {
        ThrowIfOtherSource(status);
        await _check.CompareAsync(SampleKeys, token);
    }

    private void ThrowIfOtherSource(ImportStatus status)
    {
        if (status.Source.Length == 0)
            throw Failed($"there is no import into table {table}", "check the name, or run `regatta migrate start`");
        if (status.Source != etcd.Source)
            throw Failed($"table {table} was imported from {status.Source}, but you are connected to {etcd.Source}", "check --from");
        if (status.Obstacle.Length > 0)
            throw Failed(status.Obstacle, "run `regatta migrate start --restart`");
    }

    private void Report(string progress) => context.Error.WriteLine("import: " + progress);
}
