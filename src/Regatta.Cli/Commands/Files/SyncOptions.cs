using Regatta.Cli.Files;

namespace Regatta.Cli.Commands.Files;

/// <param name="Check">Runs on new files before they go live.</param>
/// <param name="Exec">Runs after they have gone live.</param>
/// <param name="Splay">The upper limit of a random delay before files are replaced.</param>
internal sealed record SyncOptions(SyncHook? Check, SyncHook? Exec, TimeSpan? Splay)
{
    /// <summary>With any of these options, a release that has arrived is not in use yet, so it must wait for an answer.</summary>
    public bool AnswersReleases => Check is not null || Exec is not null || Splay is not null;
}
