using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;

namespace Regatta.Cli.Commands.Releases;

/// <summary>
/// Lets runs of <c>regatta apply --release --wait</c> take turns. Writing the draft and starting the release are two steps, so concurrent
/// runs can refuse each other. Each then tries again after a random delay. Use it once.
/// </summary>
internal sealed class ReleaseQueue(CommandInvocation run, TableReleaseClient table)
{
    /// <summary>How often to try while nobody starts a release. The draft then has changes that no other run is about to release.</summary>
    private const int MaxAttemptsWithoutRelease = 10;

    private static readonly TimeSpan InitialBackoff = TimeSpan.FromMilliseconds(200);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromSeconds(5);

    /// <summary>The keys that have been released since this command began, with the name of the release.</summary>
    private readonly Dictionary<ByteString, string> _laterReleaseByKey = [];
    private long _lastSeenRelease;

    /// <param name="attempt">Plans, writes and releases the files. It gets a status without a release in progress.</param>
    public async Task RunAsync(Func<ReleaseStatus, Task> attempt, CancellationToken token)
    {
        Backoff backoff = new(InitialBackoff, MaxBackoff, Random.Shared);
        ReleaseStatus status = await table.GetStatusAsync(token);
        _lastSeenRelease = status.Releases.Select(static release => release.Id).DefaultIfEmpty().Max();
        for (int attemptCount = 1; ; attemptCount++)
        {
            status = await new ReleaseProgressPoller(run, table).WaitForIdleAsync(status, token);
            if (await RecordLaterReleasesAsync(status, token))
            {
                attemptCount = 1;
                backoff.Reset();
            }

            try
            {
                await attempt(status);
                return;
            }
            catch (ReleaseRaceException e) when (attemptCount < MaxAttemptsWithoutRelease)
            {
                run.Warn(e.Message, "trying again, because another job may be releasing");
            }

            await Task.Delay(backoff.Next(), run.Context.Clock, token);
            status = await table.GetStatusAsync(token);
        }
    }

    /// <summary>A release that began after this command can come from a newer commit, which the files must not undo.</summary>
    /// <param name="changes">What the release of the files would change.</param>
    public void ThrowIfOvertaken(IEnumerable<KeyDiff> changes)
    {
        if (changes.FirstOrDefault(change => _laterReleaseByKey.ContainsKey(change.Key)) is not { Key: var key })
            return;
        throw new CommandException(
            ExitCode.Failed,
            $"release {_laterReleaseByKey[key]} started after this command, and has changed {table.RootFolder.FormatKey(key)}; "
                + "your files were not released, because they may be older",
            "if your files are the newest, run the command again");
    }

    /// <returns>Whether a release has started since the last call.</returns>
    private async Task<bool> RecordLaterReleasesAsync(ReleaseStatus status, CancellationToken token)
    {
        Release[] later = [.. status.Releases.Where(release => release.Id > _lastSeenRelease)];
        foreach (Release release in later.Where(static release => release.State == Release.Types.State.Completed))
        {
            ReleaseChanges released = await table.DiffAsync(new ReleaseDiffRequest { Release = release.Id }, token);
            foreach (KeyDiff change in released.Changes)
                _laterReleaseByKey[change.Key] = status.NameOf(release.Id);
        }

        if (later.Length == 0)
            return false;
        _lastSeenRelease = later.Max(static release => release.Id);
        return true;
    }
}
