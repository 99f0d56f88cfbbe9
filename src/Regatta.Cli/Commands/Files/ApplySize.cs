using System.Globalization;
using System.Text.RegularExpressions;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Core.Admission;

namespace Regatta.Cli.Commands.Files;

/// <summary>Finds out whether a plan fits into one revision, and names the options to raise if it does not.</summary>
internal sealed partial class ApplySize(FilePlan plan, ApplyTransaction transaction)
{
    private const string Split = "apply one subdirectory at a time with --prefix";
    private const string Where = "on the nodes of all sites";

    private readonly int _bytes = transaction.Request.CalculateSize();

    private bool HasManyBytes => _bytes > Limits.Default.RequestBytes;

    private bool HasManyKeys => plan.Changes.Length > Limits.Default.TxnOperations;

    /// <summary>The limits are options of the nodes, so this asks them about a plan that exceeds the defaults. Writes nothing.</summary>
    public async Task ThrowIfTooLargeAsync(RegattaClient client, CancellationToken token)
    {
        try
        {
            if (HasManyBytes || HasManyKeys || plan.Changes.Any(static change => change.New?.Length > Limits.Default.ValueBytes))
                await client.Kv.TxnAsync(transaction.SizeProbe(), token);
        }
        catch (RegattaException e) when (Explain(e) is { } explained)
        {
            throw explained;
        }
    }

    /// <returns>Null if the refusal is not about a size.</returns>
    public CommandException? Explain(RegattaException refusal)
    {
        if (OversizedPart().Match(refusal.Message) is { Success: true, Groups: var found })
        {
            string key = plan.Seen.Folder.Describe(plan.Changes[int.Parse(found["index"].Value, CultureInfo.InvariantCulture)].Key);
            return new CommandException(ExitCode.Failed, $"{key}: the {found["problem"]}; nothing was written",
                $"make it smaller, or raise limits.max-{found["part"]}-bytes {Where}");
        }

        string operations = $"limits.max-txn-operations to at least {plan.Changes.Length}";
        string bytes = $"limits.max-request-bytes to at least {(_bytes >> 20) + 1}MiB";
        // A node checks the bytes first. Naming both options saves a second restart.
        string? hint = Says("message exceeds") ? $"{Split}, or raise {bytes}{(HasManyKeys ? $" and {operations}" : "")} {Where}"
            : Says("compares or operations") ? $"{Split}, or raise {operations} {Where}"
            : Says("compares and ranges read") ? $"there is too much under the prefix to check for conflicts; {Split}"
            : null;
        string size = $"{KeyCount.Of(plan.Changes.Length)}, {_bytes} bytes";
        return hint is null ? null : new(ExitCode.Failed, $"the change ({size}) is too large for one revision; nothing was written", hint);

        bool Says(string text) => refusal.Message.Contains(text, StringComparison.Ordinal);
    }

    [GeneratedRegex(@"(success|compare)\[(?<index>\d+)\]\.(?<problem>(?<part>key|value) has .*)")]
    private static partial Regex OversizedPart();
}
