using System.CommandLine;
using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands.Releases;

/// <summary>
/// The <c>regatta release</c> commands pause, resume, abort, approve, promote and hotfix. They are needed in emergencies, so none asks for
/// confirmation.
/// </summary>
internal static class ReleaseControlCommands
{
    private delegate Task<ReleaseStatus> ReleaseControlRpc(ReleaseStepRequest request, CancellationToken token);

    public static Command BuildPause(CommonCliOptions common) => BuildStep(
        common, "pause", "Keep the release in its current ring. Failing evidence still aborts it.", static calls => calls.PauseAsync);

    public static Command BuildResume(CommonCliOptions common) => BuildStep(
        common, "resume",
        "Continue a release that is paused or held by missing readers, and restart its bake time. "
            + "An interrupted release continues at the first ring.",
        static calls => calls.ResumeAsync);

    public static Command BuildAbort(CommonCliOptions common) => BuildStep(
        common, "abort", "Take the release back in every ring. Does not ask for confirmation, and does not change the draft.",
        static calls => calls.AbortAsync);

    public static Command BuildApprove(CommonCliOptions common) => BuildAdvanceRingCommand(
        common, "approve", "Allow the release into the next ring. Its current ring still has to pass, for the whole bake time.",
        static calls => calls.ApproveAsync, static status => status.Phase == ReleasePhase.AwaitingApproval ? status.Ring : "");

    public static Command BuildPromote(CommonCliOptions common) => BuildAdvanceRingCommand(
        common, "promote", "Skip the rest of the current ring's bake time, whatever the evidence says. Does not approve the next ring.",
        static calls => calls.PromoteAsync, static status => status.Ring);

    public static Command BuildHotfix(CommonCliOptions common)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        Positional<string> key = new("KEY", "A key under one of the plan's hotfix-keys.");
        Positional<string?> value = new("VALUE", "The value. Use - to read it from standard input, or @FILE to read it from a file.")
        {
            Arity = ArgumentArity.ZeroOrOne,
        };
        Flag delete = new("--delete", "Delete the key.");
        Flag lift = new("--lift", "Let releases change the key again. It keeps its value until one does.");
        Flag escaped = BytesArgument.CreateEscapedOption();
        Command command = new("hotfix",
            "Write a key to the draft and all rings at once, even during a release. No abort, rollback or release changes it "
                + "until you lift it.") { name, key, value, delete, lift, escaped, common.WriteMessageOption };
        return common.SetAction(command, async (run, token) =>
        {
            if (new[] { run.Get(value) is not null, run.Get(delete), run.Get(lift) }.Count(static isGiven => isGiven) != 1)
                throw CommandException.UsageError("a hotfix needs exactly one of VALUE, --delete or --lift");
            TableReleaseClient table = new(run, run.Get(name));
            Hotfix hotfix = new() { Key = BytesArgument.Parse(run.Get(key), "KEY", run.Get(escaped)) };
            if (run.Get(value) is { } text)
                hotfix.Value = await KvPutCommand.ReadValueAsync(text, literal: false, run.Get(escaped), run.Context, token);
            HotfixRequest request = new() { Table = table.TableName, Keys = { hotfix }, Lift = run.Get(lift) };
            await table.PrintAsync(await run.Client.Releases.HotfixAsync(request, token));
        });
    }

    private static ValueOption<long?> CreateReleaseOption() => new("--release", "ID", "Fail unless this is the release in progress.");

    /// <summary>
    /// Creates a command that moves a release on from its current ring. The request names that ring, so that sending it twice cannot
    /// advance the release twice.
    /// </summary>
    /// <param name="getDefaultRing">Returns the ring to use if --from is not given.</param>
    private static Command BuildAdvanceRingCommand(
        CommonCliOptions common, string verb, string description, Func<ReleaseCalls, ReleaseControlRpc> call,
        Func<ReleaseStatus, string> getDefaultRing)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        ValueOption<long?> release = CreateReleaseOption();
        ValueOption<string?> from = new("--from", "RING", "Fail unless the release is in this ring. Makes the command safe to repeat.");
        return common.SetAction(new Command(verb, description) { name, release, from, common.WriteMessageOption }, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            ReleaseStatus status = await table.GetStatusAsync(token);
            ReleaseStepRequest step =
                new()
                {
                    Table = table.TableName,
                    Release = run.Get(release) ?? status.Release,
                    Ring = run.Get(from) ?? getDefaultRing(status),
                };
            // Fail here if no release is running. Otherwise, the request would have no release ID or no ring, which the server takes to
            // mean "any release" or "any ring".
            if (step.Release == 0 || (step.Ring.Length == 0 && status.Phase is ReleasePhase.Idle or ReleasePhase.Interrupted))
                throw new CommandException(
                    ExitCode.Failed, $"there is no running release to {verb}", $"see `{table.FormatCommand("status")}`");
            try
            {
                await table.PrintAsync(await call(run.Client.Releases)(step, token));
            }
            catch (RegattaException e) when (e.Kind == FailureKind.OutcomeUnknown && step.Ring.Length > 0)
            {
                string retry = table.FormatCommand(verb, release.Name, $"{step.Release}", from.Name, step.Ring);
                throw new CommandException(ExitCode.OutcomeUnknown, e.Message, $"to retry without skipping a ring, run `{retry}`");
            }
        });
    }

    private static Command BuildStep(CommonCliOptions common, string verb, string description, Func<ReleaseCalls, ReleaseControlRpc> call)
    {
        Positional<string> name = TableReleaseClient.CreateTableArgument();
        ValueOption<long?> release = CreateReleaseOption();
        return common.SetAction(new Command(verb, description) { name, release, common.WriteMessageOption }, async (run, token) =>
        {
            TableReleaseClient table = new(run, run.Get(name));
            await table.PrintAsync(
                await call(run.Client.Releases)(new() { Table = table.TableName, Release = run.Get(release) ?? 0 }, token));
        });
    }
}
