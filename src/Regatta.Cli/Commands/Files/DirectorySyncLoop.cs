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
internal sealed class DirectorySyncLoop : IDisposable
{
    private static readonly TimeSpan InitialBackoff = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromSeconds(10);

    private readonly CommandInvocation _invocation;
    private readonly KeyFolder _folder;
    private readonly SyncedDirectory _directory;
    private readonly SyncExecHook? _execHook;
    private readonly Session _consistencySession;
    private readonly RegattaClient _client;
    private readonly SyncReleaseAcknowledger _acknowledger;

    /// <summary>The last problem that was reported for each step, so that retries do not flood the log.</summary>
    private readonly Dictionary<string, string> _lastErrorByStep = [];
    private bool _isStatusPrinted;
    private bool _tableWasReplaced;
    private ulong _syncedRevision;

    public DirectorySyncLoop(CommandInvocation run, KeyFolder folder, SyncedDirectory directory, SyncExecHook? hook)
    {
        (_invocation, _folder, _directory, _execHook) = (run, folder, directory, hook);
        SyncState? state = directory.LoadState();
        KeyFolder syncedFolder = state is null ? folder : new(ByteString.CopyFromUtf8(state.Table), ByteString.CopyFromUtf8(state.Prefix));
        if (syncedFolder != folder)
        {
            throw CommandException.UsageError(
                $"the directory {directory.Root} was set up to sync from {syncedFolder}, not from {folder}", "check --prefix and --table, "
                    + "or delete the directory");
        }

        // Clean up after any earlier crash before connecting, so that leftover files are removed even if no node answers.
        directory.RemoveOldSnapshotsAndLinks();
        _consistencySession = Session.Resume(state?.Session ?? "");
        string application = hook is null ? "" : $"sync@{Environment.MachineName}:{directory.Root}";
        _client = new RegattaClient(run.ConnectionOptions with { Session = _consistencySession, Application = application });
        _acknowledger = new SyncReleaseAcknowledger(_client, run.Table, application);
    }

    public async Task RunOnceAsync(CancellationToken token)
    {
        await UpdateAsync(waitForKeys: false, token);
        await RunHookAsync(sendAck: true, token);
    }

    public async Task RunAsync(CancellationToken token)
    {
        await using DirectorySyncWatch watch = new(_client, _acknowledger, new StaleWatchWarning(_invocation), _invocation.Context.Clock);
        Backoff backoff = new(InitialBackoff, MaxBackoff, Random.Shared);
        while (true)
        {
            bool isUpdated = await TryStepAsync("keeping the current files", UpdateAsync(waitForKeys: true, token), token);
            _isStatusPrinted &= isUpdated;
            await watch.StopAsync();
            Task changed = isUpdated ? watch.StartAsync(_folder.CreateWatchAfter(_syncedRevision), token) : Task.CompletedTask;
            // Run a pending --exec hook even if the update failed. The hook can still be pending from before a crash, and it needs only the
            // files already on disk.
            bool isHookDone = await TryStepAsync("will retry", RunHookAsync(isUpdated, token), token);
            if (isUpdated && isHookDone && await TryStepAsync("the watch ended, so sync reads the table again", changed, token))
            {
                backoff.Reset();
                continue;
            }

            _isStatusPrinted &= !changed.IsFaulted;
            await Task.Delay(backoff.Next(), _invocation.Context.Clock, token);
        }
    }

    public void Dispose() => _client.Dispose();

    private async Task UpdateAsync(bool waitForKeys, CancellationToken token)
    {
        KeyFolderSnapshot snapshot = await ReadKeysAsync(token);
        await RerunHookBeforeRollbackAsync(snapshot.Revision, token);
        // If there are no keys, update the directory only if it has been synced before. On the first sync, an empty result might mean a
        // mistyped prefix.
        if (snapshot.Pairs.Count > 0 || _directory.LoadState() is not null)
            await PublishFilesAsync(snapshot, token);
        else if (!waitForKeys)
            throw _folder.NoKeysError("sync");
        else if (!_isStatusPrinted)
            _invocation.Warn($"{_folder} has no keys; waiting for the first one", "check --prefix and --table");
        (_syncedRevision, _isStatusPrinted, _tableWasReplaced) = (snapshot.Revision, true, false);
    }

    private async Task PublishFilesAsync(KeyFolderSnapshot snapshot, CancellationToken token)
    {
        if (_tableWasReplaced && snapshot.Pairs.Count == 0)
        {
            throw new CommandException(
                ExitCode.Failed,
                $"the table was replaced (for example, by a restore), and {_folder} now has no keys; "
                + "the local files were kept, because syncing would delete them all",
                $"restore the keys, or delete the directory {_directory.Root} if you no longer need its files");
        }

        Dictionary<ByteString, string> layout = KeyFilePathMapper.MapToPaths(snapshot.Pairs.Keys);
        SyncState state =
            new(_invocation.Table, _folder.Prefix.ToStringUtf8(), snapshot.Revision, _consistencySession.Token, ExecPending: true);
        bool hasSwitched = _directory.ReplaceFilesAtomically(
            layout.ToDictionary(static file => file.Value, file => snapshot.Pairs[file.Key].Value), state, token);
        if (!hasSwitched)
            _directory.SaveState(state with { ExecPending = _directory.LoadState()!.ExecPending });
        foreach (ByteString key in snapshot.Pairs.Keys.Where(key => !layout.ContainsKey(key)))
            _invocation.Warn($"skipping key {_folder.FormatKey(key)}: it is too long for a path");
        if (!hasSwitched && _isStatusPrinted)
            return;
        foreach (string option in _directory.FileModes.FindUnmatchedPatterns(layout.Values))
            _invocation.Warn($"--mode {option} matches no file", "patterns are relative to the directory, without the prefix");
        await PrintStatusAsync(snapshot.Revision, layout.Count);
    }

    private async Task<KeyFolderSnapshot> ReadKeysAsync(CancellationToken token)
    {
        string sentToken = _consistencySession.Token;
        try
        {
            return await KeyFolderSnapshot.ReadAsync(_client, _folder, Consistency.Local, token);
        }
        catch (RegattaException e) when (e.Status == StatusCode.FailedPrecondition && _consistencySession.Token != sentToken)
        {
            // After a table is replaced or recovered, the node rejects the old session once and sends a new token, so a retry works.
            _tableWasReplaced = true;
            _invocation.Warn($"table {_invocation.Table} was replaced or recovered; reading it again");
            return await KeyFolderSnapshot.ReadAsync(_client, _folder, Consistency.Local, token);
        }
    }

    private Task PrintStatusAsync(ulong revision, int fileCount) => _invocation.HasOutputFormat
        ? _invocation.PrintFieldsAsync(("revision", revision), ("keys", fileCount))
        : _invocation.Context.PrintLineAsync($"synced {AffectedKeyCount.Format(fileCount)} at revision {revision}");

    private async Task RunHookAsync(bool sendAck, CancellationToken token)
    {
        if (_execHook is null || _directory.LoadState() is not { } state)
            return;
        if (state.ExecPending)
        {
            try
            {
                await _execHook.RunAsync(_directory.Root, state.Revision, token);
            }
            catch (CommandException e) when (sendAck)
            {
                await TryStepAsync(
                    "could not report the failure", _acknowledger.ReportRejectedAsync(state.Revision, e.Message, token), token);
                throw;
            }

            _directory.SaveState(state with { ExecPending = false });
        }

        if (sendAck)
            await _acknowledger.ReportAcceptedAsync(state.Revision, token);
    }

    /// <summary>
    /// Before a rollback is applied, reruns the --exec hook on the current files, and rejects the current revision if the hook fails.
    /// </summary>
    /// <remarks>
    /// The service that uses the files might have gone down since the hook last ran. Without this check, the hook would first fail on the
    /// rollback's files. That would count as a rejection of the rollback, and hold it up.
    /// </remarks>
    private async Task RerunHookBeforeRollbackAsync(ulong nextRevision, CancellationToken token)
    {
        if (_execHook is null || _directory.LoadState() is not { ExecPending: false } state || state.Revision == nextRevision
            || await _acknowledger.ReportAcceptedAsync(state.Revision, token) is not { PrecedesRollback: true })
            return;
        try
        {
            await _execHook.RunAsync(_directory.Root, state.Revision, token);
        }
        catch (CommandException e)
        {
            await TryStepAsync("could not report the failure", _acknowledger.ReportRejectedAsync(state.Revision, e.Message, token), token);
        }
    }

    private async Task<bool> TryStepAsync(string warningPrefix, Task step, CancellationToken token)
    {
        try
        {
            await step;
            _lastErrorByStep.Remove(warningPrefix);
            return true;
        }
        // The first sync most likely has the wrong table or prefix. Later ones keep the files, and wait for the keys to become fewer.
        catch (KeyFolderTooLargeException) when (_directory.LoadState() is null)
        {
            throw;
        }
        // Let a failed fsync (SyncFailedException) end the process. A retry could report success even though the data was lost.
        catch (Exception e) when (e is (RegattaException or CommandException or IOException or UnauthorizedAccessException)
            and not (SyncFailedException or ClosedPipeException))
        {
            (_, string message, string hint) = CliErrorPrinter.Describe(e, token);
            if (_lastErrorByStep.GetValueOrDefault(warningPrefix) != message)
                _invocation.Warn($"{warningPrefix}: {message}", hint);
            _lastErrorByStep[warningPrefix] = message;
            return false;
        }
    }
}
