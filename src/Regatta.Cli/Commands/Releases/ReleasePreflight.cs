using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>Explains the leader site's answer to <see cref="ReleaseDiffRequest.CheckStart"/>.</summary>
internal sealed class ReleasePreflight(ReleaseDiff answer, StartReleaseRequest request, bool isDryRun)
{
    private const string MissingRight = "starting the release needs the right `release`, which you lack";

    public long LastStartedRevision => answer.StartCheck.LastStartedRevision;

    /// <summary>A missing right does not fail a dry run, so that a pull request can be checked without the power to release.</summary>
    public IEnumerable<string> UserNotices => answer.Violations
        .Select(static text => "guard violated: " + KeyFileTree.EscapeForDisplay(text))
        .Concat(isDryRun && !answer.StartCheck.CanRelease ? [$"warning: {MissingRight}"] : []);

    /// <summary>Returns why the release would be refused, or null.</summary>
    /// <param name="adviseOption">Tells the user how to start the release anyway, with the given option.</param>
    public CommandException? GetError(Func<string, string> adviseOption)
    {
        if (answer.Violations.Count > 0 && !request.OverrideGuards)
        {
            return Refused(
                "a guard refused the release: the changes break a safety rule of the release plan",
                $"fix them, or {adviseOption("--override-guards")}");
        }

        if (answer.RepeatedFailure.Length > 0 && !request.Insist)
            return Refused($"these changes have failed before: {answer.RepeatedFailure}", $"fix them, or {adviseOption("--insist")}");
        return answer.StartCheck switch
        {
            { Refusal: not "" and var refusal } => Refused(refusal, "nothing was changed"),
            { CanRelease: false } when !isDryRun => Refused(MissingRight, "ask an administrator to grant it with `regatta access grant`"),
            _ => null,
        };
    }

    private static CommandException Refused(string reason, string hint) => new(ExitCode.Failed, KeyFileTree.EscapeForDisplay(reason), hint);
}
