using System.Runtime.Versioning;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Platform;
using Regatta.Protocol.V1;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Storage;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// The main loop of <c>regatta sync</c>: reads the keys, checks and writes the files, runs the --exec hook, and waits for the next change.
/// The watch serves only as a wake-up signal, so changes, compactions and restores are all handled by reading the keys again.
/// </summary>
[UnsupportedOSPlatform("windows")]
internal sealed class DirectorySyncLoop : IAsyncDisposable
{
    private static readonly TimeSpan InitialBackoff = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromSeconds(10);

    private readonly CommandInvocation _invocation;
    private readonly KeyFolder _folder;
    private readonly SyncedDirectory _directory;
    private readonly SyncOptions _options;
    private readonly Session _consistencySession;
    private readonly DeploymentPin _pin;
    private readonly RegattaClient _client;
    private readonly SyncReleaseAcknowledger _acknowledger;
    private readonly DirectorySyncWatch _watch;

    /// <summary>The last problem that was reported for each step, so that retries do not flood the log.</summary>
    private readonly Dictionary<string, string> _lastErrorByStep = [];
    private bool _isStatusPrinted;
    private bool _tableWasReplaced;
    private ulong _readRevision;
    private CreateWatch _watchAfterRead = new();

    /// <summary>Why the --check command refused the files of <see cref="_readRevision"/>, or null if it did not.</summary>
    private string? _checkFailure;

    /// <summary>Null for the files of an earlier run, which may have had another --check command or none.</summary>
    private bool? _liveFilesPassedCheck;

    public DirectorySyncLoop(CommandInvocation run, KeyFolder folder, SyncedDirectory directory, SyncOptions options)
    {
        (_invocation, _folder, _directory, _options) = (run, folder, directory, options);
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
        _pin = new DeploymentPin(folder.Table, other => $"run `touch {UntrustedText.ShellQuote(directory.GetAcceptanceFile(other))}`")
        {
            IsAccepted = other => File.Exists(directory.GetAcceptanceFile(other)),
        };
        if (state is not null)
            _consistencySession.Pin(_pin);
        string application = options.AnswersReleases ? $"sync@{Environment.MachineName}:{directory.Root}" : "";
        _client = new RegattaClient(run.ConnectionOptions with { Session = _consistencySession, Application = application });
        _acknowledger = new SyncReleaseAcknowledger(_client, run.Table, application);
        _watch = new DirectorySyncWatch(_client, _acknowledger, new StaleWatchWarning(run), run.Context.Clock);
    }

    public async Task RunOnceAsync(CancellationToken token)
    {
        await UpdateAsync(keepsRunning: false, token);
        await RejectIfCheckFailedAsync(token);
        await RunExecHookAsync(sendAck: true, token);
    }

    public async Task RunAsync(CancellationToken token)
    {
        Backoff backoff = new(InitialBackoff, MaxBackoff, Random.Shared);
        while (true)
        {
            _directory.ThrowIfLost();
            bool isRead = await TryStepAsync("keeping the current files", UpdateAsync(keepsRunning: true, token), token);
            await (isRead ? _watch.RestartAsync(_watchAfterRead, token) : _watch.StopAsync());
            bool isUpdated = isRead && await TryStepAsync("the new files were refused", RejectIfCheckFailedAsync(token), token);
            _isStatusPrinted &= isUpdated;
            // Run a pending --exec hook even if the update failed. The hook can still be pending from before a crash, and it needs only the
            // files already on disk.
            bool isHookDone = await TryStepAsync("will retry", RunExecHookAsync(isUpdated, token), token);
            if (isUpdated && isHookDone && await TryStepAsync("the watch ended, so sync reads the table again", _watch.Changed, token))
            {
                backoff.Reset();
                continue;
            }

            _isStatusPrinted &= !_watch.Changed.IsFaulted;
            await Task.Delay(backoff.Next(), _invocation.Context.Clock, token);
        }
    }

    public async ValueTask DisposeAsync()
    {
        await _watch.DisposeAsync();
        _client.Dispose();
    }

    private static Dictionary<string, ByteString> ToFiles(KeyFolderSnapshot snapshot, Dictionary<ByteString, string> layout) =>
        layout.ToDictionary(static file => file.Value, file => snapshot.Pairs[file.Key].Value);

    private async Task UpdateAsync(bool keepsRunning, CancellationToken token)
    {
        KeyFolderSnapshot snapshot = await ReadKeysAsync(token);
        // Without a watch, a release would count this host as missing for as long as the check runs.
        if (keepsRunning && _options.Check is not null && !_watch.IsStarted)
            await _watch.RestartAsync(snapshot.CreateWatch(), token);
        // Bad files are rejected without a delay, because a release does not wait for answers in its last ring.
        if (_options.Splay is { } splay && await WouldReplaceWorkingFilesAsync(snapshot, token))
        {
            await _watch.RestartAsync(snapshot.CreateWatch(), token);
            await Task.Delay(splay * Random.Shared.NextDouble(), _invocation.Context.Clock, token);
            snapshot = await ReadKeysAsync(token);
        }

        await RerunHooksBeforeRollbackAsync(snapshot.Revision, token);
        _checkFailure = null;
        // If there are no keys, update the directory only if it has been synced before. On the first sync, an empty result might mean a
        // mistyped prefix.
        if (snapshot.Pairs.Count > 0 || _directory.LoadState() is not null)
            await PublishFilesAsync(snapshot, token);
        else if (!keepsRunning)
            throw _folder.NoKeysError("sync");
        else if (!_isStatusPrinted)
            _invocation.Warn($"{_folder} has no keys; waiting for the first one", "check --prefix and --table");
        (_readRevision, _isStatusPrinted, _tableWasReplaced) = (snapshot.Revision, true, false);
        _watchAfterRead = snapshot.CreateWatch();
    }

    private async Task<bool> WouldReplaceWorkingFilesAsync(KeyFolderSnapshot snapshot, CancellationToken token)
    {
        Dictionary<string, ByteString> files = ToFiles(snapshot, KeyFilePathMapper.MapToPaths(snapshot.Pairs.Keys));
        return LoadWorkingState() is not null && !_directory.Matches(files) && await CheckAsync(files, snapshot.Revision, token) is null;
    }

    /// <returns>How the --check command failed, or null if it succeeded or there is none.</returns>
    private async Task<string?> CheckAsync(Dictionary<string, ByteString> files, ulong revision, CancellationToken token)
    {
        if (_options.Check is not { } check)
            return null;
        return await _directory.InspectAsync(files, copy => check.RunAsync(copy, revision, token), token);
    }

    private async Task<bool> PassesCheckAsync(Dictionary<string, ByteString> files, ulong revision, CancellationToken token)
    {
        bool areLive = _directory.Matches(files);
        if (areLive && _liveFilesPassedCheck is true)
            _checkFailure = null;
        else
            _checkFailure = await CheckAsync(files, revision, token);

        if (areLive)
            _liveFilesPassedCheck = _checkFailure is null;
        return _checkFailure is null;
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
        Dictionary<string, ByteString> files = ToFiles(snapshot, layout);
        if (_options.Check is not null && !await PassesCheckAsync(files, snapshot.Revision, token))
            return;

        SyncState state = new(
            _invocation.Table, _folder.Prefix.ToStringUtf8(), snapshot.Revision, _consistencySession.Token, ExecPending: true,
            AwaitsFirstExec: _options.Exec is null || _directory.LoadState() is { AwaitsFirstExec: true });
        bool hasSwitched = _directory.ReplaceFilesAtomically(files, state, token);
        _liveFilesPassedCheck = true;
        if (!hasSwitched)
        {
            // Without a pending hook, nothing would clear AwaitsFirstExec before the next release.
            bool isPending = _directory.LoadState()!.ExecPending;
            _directory.SaveState(state with { ExecPending = isPending, AwaitsFirstExec = isPending && state.AwaitsFirstExec });
        }

        _consistencySession.Pin(_pin);
        // An acceptance counts once, so that it cannot bring the files back to this deployment after they have moved on.
        if (_consistencySession.Find(_folder.Table) is { } seen)
            File.Delete(_directory.GetAcceptanceFile(seen.History));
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

    private Task PrintStatusAsync(ulong revision, int fileCount)
    {
        if (_invocation.HasOutputFormat)
            return _invocation.PrintFieldsAsync(("revision", revision), ("keys", fileCount));
        return _invocation.Context.PrintLineAsync($"synced {AffectedKeyCount.Format(fileCount)} at revision {revision}");
    }

    private async Task RejectIfCheckFailedAsync(CancellationToken token)
    {
        if (_checkFailure is null)
            return;
        string reason = $"{_checkFailure} for revision {_readRevision}";
        await RejectAsync(_readRevision, reason, token);
        throw new CommandException(ExitCode.Failed, reason, "the directory is unchanged; correct the keys or the command");
    }

    private async Task RunExecHookAsync(bool sendAck, CancellationToken token)
    {
        if (!_options.AnswersReleases || _directory.LoadState() is not { } state)
            return;
        if (state.ExecPending && _options.Exec is { } exec)
        {
            if (_options.Check is not null && _liveFilesPassedCheck is null)
                await CheckLiveFilesAsync(state.Revision, token);
            if (_liveFilesPassedCheck is false)
                return;
            if (await exec.RunAsync(_directory.Root, state.Revision, token) is { } failure)
            {
                string reason = $"{failure} after revision {state.Revision} was synced";
                if (sendAck && !state.AwaitsFirstExec)
                    await RejectAsync(state.Revision, reason, token);
                throw new CommandException(ExitCode.Failed, reason);
            }

            _directory.SaveState(state with { ExecPending = false, AwaitsFirstExec = false });
        }

        if (sendAck)
            await _acknowledger.ReportAcceptedAsync(state.Revision, token);
    }

    /// <summary>Checks the files that an earlier run has left, while no node answers.</summary>
    private async Task CheckLiveFilesAsync(ulong revision, CancellationToken token)
    {
        string? failure = await CheckAsync(_directory.ReadFiles(), revision, token);
        _liveFilesPassedCheck = failure is null;
        if (failure is not null)
            _invocation.Warn($"not running --exec: {failure} for revision {revision}", "the check runs again when a node answers");
    }

    private Task<bool> RejectAsync(ulong revision, string reason, CancellationToken token) =>
        TryStepAsync("could not report the failure", _acknowledger.ReportRejectedAsync(revision, reason, token), token);

    /// <summary>Before a rollback is applied, reruns the hooks on the current files, and rejects their revision if one fails.</summary>
    /// <remarks>
    /// The service that uses the files might have gone down since the hook last ran. Without this check, the hook would first fail on the
    /// rollback's files. That would count as a rejection of the rollback, and hold it up.
    /// </remarks>
    private async Task RerunHooksBeforeRollbackAsync(ulong nextRevision, CancellationToken token)
    {
        if (!_options.AnswersReleases || _checkFailure is not null)
            return;
        if (LoadWorkingState() is not { } state || state.Revision == nextRevision)
            return;
        if (await _acknowledger.ReportAcceptedAsync(state.Revision, token) is not { PrecedesRollback: true })
            return;

        string? failure = null;
        try
        {
            if (_options.Check is not null)
                failure = await CheckAsync(_directory.ReadFiles(), state.Revision, token);
            if (failure is null && _options.Exec is { } exec)
                failure = await exec.RunAsync(_directory.Root, state.Revision, token);
        }
        // A hook that cannot run must not keep the rollback's files out.
        catch (Exception e) when (e is CommandException or IOException)
        {
            failure = e.Message;
        }

        if (failure is not null)
            await RejectAsync(state.Revision, failure, token);
    }

    /// <summary>Returns null if there are no files yet, if they have failed --check, or if --exec has not succeeded for them.</summary>
    private SyncState? LoadWorkingState()
    {
        if (_liveFilesPassedCheck is not false && _directory.LoadState() is { } state && (_options.Exec is null || !state.ExecPending))
            return state;
        return null;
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
