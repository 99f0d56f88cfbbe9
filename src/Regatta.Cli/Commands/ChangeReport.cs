using System.Text;
using Regatta.Cli.Files;

namespace Regatta.Cli.Commands;

/// <summary>Prints a list of changes as a diff. With --output, prints only each key and the kind of change.</summary>
internal sealed class ChangeReport(Invocation run, KeyFolder folder, IReadOnlyList<Change> changes)
{
    public static string[] Columns { get; } = ["change", "key"];

    public string Summary => changes.Count == 0 ? "no changes" : Summarize(kind => Count(kind));

    public IEnumerable<object[]> Rows =>
        changes.Select(change => (object[])[change.Kind.ToString().ToLowerInvariant(), folder.FullKey(change.Key)]);

    public static string Summarize(Func<ChangeKind, long> count) =>
        $"{count(ChangeKind.Create)} to create, {count(ChangeKind.Update)} to update, {count(ChangeKind.Delete)} to delete";

    /// <summary>Prints the changes as the command's output.</summary>
    public Task PrintAsync() => run.HasFormat
        ? run.PrintRowsAsync(Columns, Rows)
        : run.Context.PrintAsync(output => Encoding.UTF8.GetBytes(Text(run.Context.OutputIsTerminal), output));

    /// <summary>Shows the changes and the plan, and asks for confirmation if <paramref name="ask"/> is set.</summary>
    /// <returns>True if the caller should make the changes, or false for a dry run.</returns>
    public async Task<bool> ConfirmAsync(Confirmation confirmation, IEnumerable<string> plan, bool ask, CancellationToken token)
    {
        if (confirmation.IsDryRun(run))
        {
            await PrintAsync();
        }
        else
        {
            await run.Context.Error.WriteAsync(Text(run.Context.ErrorIsTerminal));
            if (ask)
                return await confirmation.ConfirmAsync(run, plan, "yes", token);
        }

        Confirmation.Show(run, plan);
        return !confirmation.IsDryRun(run);
    }

    public Task PrintResultAsync(ulong revision) => run.PrintFieldsAsync(("revision", revision),
        ("created", Count(ChangeKind.Create)), ("updated", Count(ChangeKind.Update)), ("deleted", Count(ChangeKind.Delete)));

    private int Count(ChangeKind kind) => changes.Count(change => change.Kind == kind);

    private string Text(bool isTerminal) =>
        DiffText.Of(folder, changes, withValues: !run.HasFormat, withColors: isTerminal && !run.Context.WithoutColors);
}
