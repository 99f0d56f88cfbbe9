using System.Runtime.Versioning;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Platform;
using Regatta.Protocol.V1;
using Regatta.Security.Connections;
using Regatta.Storage;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// The main loop of <c>regatta sync</c>: reads the keys, writes the files, runs the --exec hook, and waits for the next change. The watch
/// serves only as a wake-up signal, so changes, compactions and restores are all handled by reading the keys again.
/// </summary>
[UnsupportedOSPlatform("windows")]
internal sealed class SyncLoop : IDisposable
{
    private static readonly TimeSpan FirstBackoff = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromSeconds(10);

    private readonly Invocation _run;
    private readonly KeyFolder _folder;
    private readonly SyncedDirectory _directory;
    private readonly SyncHook? _hook;
    private readonly Session _session;
    private readonly RegattaClient _client;
    private readonly SyncAnswers _answers;

    /// <summary>The last problem that was reported for each step, so that retries do not flood the log.</summary>
    private readonly Dictionary<string, string> _problems = [];
    private bool _isAnnounced;
    private bool _tableWasReplaced;
    private ulong _revision;

    public SyncLoop(Invocation run, KeyFolder folder, SyncedDirectory directory, SyncHook? hook)
    {
        (_run, _folder, _directory, _hook) = (run, folder, directory, hook);
        SyncState? state = directory.LoadState();
        KeyFolder owner = state is null ? folder : new(ByteString.CopyFromUtf8(state.Table), ByteString.CopyFromUtf8(state.Prefix));
        if (owner != folder)
        {
            throw CommandException.Usage(
                $"the directory {directory.Root} was set up to sync from {owner}, not from {folder}", "check --prefix and --table, "
                    + "or delete the directory");
        }

        // Clean up after any earlier crash before connecting, so that leftover files are removed even if no node answers.
        directory.RemoveUnused();
        _session = Session.Resume(state?.Session ?? "");
        string application = hook is null ? "" : $"sync@{Environment.MachineName}:{directory.Root}";
        _client = new RegattaClient(run.Connection with { Session = _session, Application = application });
        _answers = new SyncAnswers(_client, run.Table, application);
    }

    public async Task RunOnceAsync(CancellationToken token)
    {
        await UpdateAsync(waitsForKeys: false, token);
        await RunHookAsync(acknowledges: true, token);
    }

    public async Task RunAsync(CancellationToken token)
    {
        await using SyncWatch watch = new(_client, _answers, new StaleWatchWarning(_run), _run.Context.Clock);
        Backoff backoff = new(FirstBackoff, MaxBackoff, Random.Shared);
        while (true)
        {
            bool isUpdated = await TryAsync("keeping the current files", UpdateAsync(waitsForKeys: true, token), token);
            _isAnnounced &= isUpdated;
            await watch.StopAsync();
            Task changed = isUpdated ? watch.StartAsync(_folder.WatchAfter(_revision), token) : Task.CompletedTask;
            // Run a pending --exec hook even if the update failed. The hook can still be pending from before a crash, and it needs only the
            // files already on disk.
            bool isHookDone = await TryAsync("will retry", RunHookAsync(isUpdated, token), token);
            if (isUpdated && isHookDone && await TryAsync("the watch ended, so sync reads the table again", changed, token))
            {
                backoff.Reset();
                continue;
            }

            _isAnnounced &= !changed.IsFaulted;
            await Task.Delay(backoff.Next(), _run.Context.Clock, token);
        }
    }

    public void Dispose() => _client.Dispose();

    private async Task UpdateAsync(bool waitsForKeys, CancellationToken token)
    {
        FolderState read = await ReadAsync(token);
        await RecheckAsync(read.Revision, token);
        // If there are no keys, update the directory only if it has been synced before. On the first sync, an empty result might mean a
        // mistyped prefix.
        if (read.Pairs.Count > 0 || _directory.LoadState() is not null)
            await PublishAsync(read, token);
        else if (!waitsForKeys)
            throw _folder.HasNoKeys("sync");
        else if (!_isAnnounced)
            _run.Warn($"{_folder} has no keys; waiting for the first one", "check --prefix and --table");
        (_revision, _isAnnounced, _tableWasReplaced) = (read.Revision, true, false);
    }

    private async Task PublishAsync(FolderState read, CancellationToken token)
    {
        if (_tableWasReplaced && read.Pairs.Count == 0)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"the table was replaced (for example, by a restore), and {_folder} now has no keys; "
                + "the local files were kept, because syncing would delete them all",
                $"restore the keys, or delete the directory {_directory.Root} if you no longer need its files");
        }

        Dictionary<ByteString, string> layout = KeyPaths.Layout(read.Pairs.Keys);
        SyncState state = new(_run.Table, _folder.Prefix.ToStringUtf8(), read.Revision, _session.Token, ExecPending: true);
        bool hasSwitched = _directory.Publish(
            layout.ToDictionary(static file => file.Value, file => read.Pairs[file.Key].Value), state, token);
        if (!hasSwitched)
            _directory.SaveState(state with { ExecPending = _directory.LoadState()!.ExecPending });
        foreach (ByteString key in read.Pairs.Keys.Where(key => !layout.ContainsKey(key)))
            _run.Warn($"skipping key {_folder.Describe(key)}: it is too long for a path");
        if (!hasSwitched && _isAnnounced)
            return;
        foreach (string option in _directory.Modes.Unmatched(layout.Values))
            _run.Warn($"--mode {option} matches no file", "patterns are relative to the directory, without the prefix");
        await AnnounceAsync(read.Revision, layout.Count);
    }

    private async Task<FolderState> ReadAsync(CancellationToken token)
    {
        string seen = _session.Token;
        try
        {
            return await FolderState.ReadAsync(_client, _folder, Consistency.Local, token);
        }
        catch (RegattaException e) when (e.Status == StatusCode.FailedPrecondition && _session.Token != seen)
        {
            // After a table is replaced or recovered, the node rejects the old session once and sends a new token, so a retry works.
            _tableWasReplaced = true;
            _run.Warn($"table {_run.Table} was replaced or recovered; reading it again");
            return await FolderState.ReadAsync(_client, _folder, Consistency.Local, token);
        }
    }

    private Task AnnounceAsync(ulong revision, int files) => _run.HasFormat
        ? _run.PrintFieldsAsync(("revision", revision), ("keys", files))
        : _run.Context.PrintLineAsync($"synced {KeyCount.Of(files)} at revision {revision}");

    private async Task RunHookAsync(bool acknowledges, CancellationToken token)
    {
        if (_hook is null || _directory.LoadState() is not { } state)
            return;
        if (state.ExecPending)
        {
            try
            {
                await _hook.RunAsync(_directory.Root, state.Revision, token);
            }
            catch (CommandException e) when (acknowledges)
            {
                await TryAsync("could not report the failure", _answers.RejectAsync(state.Revision, e.Message, token), token);
                throw;
            }

            _directory.SaveState(state with { ExecPending = false });
        }

        if (acknowledges)
            await _answers.AcceptAsync(state.Revision, token);
    }

    /// <summary>
    /// Before a rollback is applied, reruns the --exec hook on the current files, and rejects the current revision if the hook fails.
    /// </summary>
    /// <remarks>
    /// The service that uses the files might have gone down since the hook last ran. Without this check, the hook would first fail on the
    /// rollback's files. That would count as a rejection of the rollback, and hold it up.
    /// </remarks>
    private async Task RecheckAsync(ulong next, CancellationToken token)
    {
        if (_hook is null || _directory.LoadState() is not { ExecPending: false } state || state.Revision == next
            || await _answers.AcceptAsync(state.Revision, token) is not { PrecedesRollback: true })
            return;
        try
        {
            await _hook.RunAsync(_directory.Root, state.Revision, token);
        }
        catch (CommandException e)
        {
            await TryAsync("could not report the failure", _answers.RejectAsync(state.Revision, e.Message, token), token);
        }
    }

    private async Task<bool> TryAsync(string consequence, Task step, CancellationToken token)
    {
        try
        {
            await step;
            _problems.Remove(consequence);
            return true;
        }
        // The first sync most likely has the wrong table or prefix. Later ones keep the files, and wait for the keys to become fewer.
        catch (FolderTooLargeException) when (_directory.LoadState() is null)
        {
            throw;
        }
        // Let a failed fsync (SyncFailedException) end the process. A retry could report success even though the data was lost.
        catch (Exception e) when (e is (RegattaException or CommandException or IOException or UnauthorizedAccessException)
            and not (SyncFailedException or ClosedPipeException))
        {
            (_, string message, string hint) = ErrorReport.Describe(e, token);
            if (_problems.GetValueOrDefault(consequence) != message)
                _run.Warn($"{consequence}: {message}", hint);
            _problems[consequence] = message;
            return false;
        }
    }
}
