using System.Runtime.CompilerServices;
using Grpc.Core;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.Etcd;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Imports;

/// <summary>
/// The steps of <c>regatta migrate</c>. It keeps no state of its own: each step asks the table how far the import is, so it can be repeated
/// after any failure. For one caller at a time.
/// </summary>
/// <remarks>See docs/design/decisions/0040.</remarks>
internal sealed class EtcdImport(EtcdReader etcd, RegattaClient client, string table, CommandContext context)
{
    /// <summary>Keys that are compared before an import continues: different clusters can have the same id.</summary>
    private const int SampleKeys = 1000;

    /// <summary>For a lease that has ended at etcd. A later revision deletes its keys.</summary>
    private const long EndedLeaseTtl = 60;

    private const int MostCopies = 3;

    /// <summary>Failures in a row after which a command ends, unless it follows.</summary>
    private const int MostFailures = 60;

    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private readonly ImportCheck _check = new(etcd, client, table);

    /// <summary>Failures that may still be retried. None until both stores have answered: then an address is probably wrong.</summary>
    private int _retries;
    private bool _hasAnswered;

    /// <summary>The table was verified, and takes etcd's changes as they come.</summary>
    public bool IsFollowing { get; private set; }

    /// <summary>Copies etcd or continues an earlier import, catches up, and verifies the table.</summary>
    /// <param name="history">A new copy begins so many revisions before etcd's newest, if etcd still has them.</param>
    /// <param name="restarts">Give up an unfinished import.</param>
    /// <param name="follows">Go on until cancelled, or until another command has finished the import.</param>
    /// <returns>The verified revision and its number of keys; null: another command has finished the import.</returns>
    public async Task<(long Revision, long Keys)?> RunAsync(long history, bool restarts, bool follows, CancellationToken token)
    {
        ImportStatus found = await RepeatAsync(() => StatusAsync(token), token);
        if (found.FinishedRevision > 0)
        {
            throw Failed(
                $"the import of table {table} was finished at revision {found.FinishedRevision}",
                "to import again, run `regatta table delete` first");
        }

        // The incarnations of the unfinished import that is to be replaced, and of the one that is known to copy this etcd; 0: none.
        (long obsolete, long own) = (restarts ? found.Incarnation : 0, 0);
        for (int copies = 1; ; copies++)
        {
            try
            {
                return await RepeatAsync(AttemptAsync, token);
            }
            // An earlier command's import that cannot be compared any more may be of another etcd: the operator decides.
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

    /// <summary>Catches up, verifies the table, and lets clients write to it. It can be repeated.</summary>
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

    /// <summary>Compares an unfinished import with etcd. Of a finished one it checks that etcd has accepted no write since.</summary>
    /// <returns>The revision that was checked, and the number of keys that were compared; null: the import is finished.</returns>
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

    /// <summary>The times are asked anew for each page and batch, because etcd's clients can use the id of a lease again.</summary>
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

    /// <summary>Applies etcd's revisions until the table has one, or until the import is finished.</summary>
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
                    throw new HistoryLostException($"etcd's revision {last} is too large: {e.Message}");
                }

                _retries = MostFailures;
                // Otherwise another command imports, too.
                if (status.Revision != last || status.FinishedRevision > 0)
                    break;
            }
        }

        return status;
    }

    private async Task<ImportStatus> SwitchAsync(ImportStatus status, CancellationToken token)
    {
        // No client has seen a later revision. Leases that expire at etcd from now on stay alive in the table.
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

    /// <summary>Before anything is applied to an existing table.</summary>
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
            throw Failed($"table {table} comes from {status.Source}, but this is {etcd.Source}", "check --from");
        if (status.Obstacle.Length > 0)
            throw Failed(status.Obstacle, "run `regatta migrate start --restart`");
    }

    private void Report(string progress) => context.Error.WriteLine("import: " + progress);
}
