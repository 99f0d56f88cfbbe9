using System.Globalization;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Core.Admission;
using Regatta.Protocol.Channels;

namespace Regatta.Cli.Commands.Files;

/// <summary>Finds out whether a plan fits into one revision, and names the options to raise if it does not.</summary>
internal sealed class ApplySize(FilePlan plan, ApplyTransaction transaction)
{
    private const string Split = "apply one subdirectory at a time with --prefix";
    private const string Where = "on the nodes of all sites";

    private readonly int _bytes = transaction.Request.CalculateSize();

    private bool HasManyBytes => _bytes > Limits.Default.RequestBytes;

    private bool HasManyKeys => plan.Changes.Length > Limits.Default.TxnOperations;

    /// <summary>
    /// Throws if the plan is too large. Only the nodes know their configured limits. If the plan exceeds the default limits, this method
    /// tests the real ones by sending a read-only transaction of about the same size.
    /// </summary>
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
        IReadOnlyDictionary<string, string> found = refusal.Metadata;
        string? part = refusal.Reason == ErrorReasons.TooLarge ? found.GetValueOrDefault("part") : null;
        if (part is "key" or "value" && int.TryParse(found.GetValueOrDefault("index"), CultureInfo.InvariantCulture, out int index)
            && index < plan.Changes.Length)
        {
            string key = plan.Seen.Folder.Describe(plan.Changes[index].Key);
            return new CommandException(
                ExitCode.Failed, $"{key}: the {part} has {found["bytes"]} bytes, the limit is {found["limit"]}; nothing was written",
                $"make it smaller, or raise limits.max-{part}-bytes {Where}");
        }

        string operations = $"limits.max-txn-operations to at least {plan.Changes.Length}";
        string bytes = $"limits.max-request-bytes to at least {(_bytes >> 20) + 1}MiB";
        // If both limits are exceeded, the node reports only the byte limit. Name both options in that case, so that the operator has to
        // restart the nodes only once.
        string? hint = refusal.Reason switch
        {
            ErrorReasons.RequestTooLarge => $"{Split}, or raise {bytes}{(HasManyKeys ? $" and {operations}" : "")} {Where}",
            ErrorReasons.TooManyOperations => $"{Split}, or raise {operations} {Where}",
            ErrorReasons.TooLarge when part == "reads" => $"the prefix has too many keys to check for conflicts; {Split}",
            _ => null,
        };
        string size = $"{KeyCount.Of(plan.Changes.Length)}, {_bytes} bytes";
        return hint is null ? null : new(ExitCode.Failed, $"the change ({size}) is too large for one revision; nothing was written", hint);
    }
}
