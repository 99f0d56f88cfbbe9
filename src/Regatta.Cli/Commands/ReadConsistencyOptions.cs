using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands;

internal sealed class ReadConsistencyOptions
{
    private readonly ValueOption<string?> _consistencyOption;

    private readonly ValueOption<ulong> _minRevisionOption = new(
        "--min-revision", "REVISION", "Wait, up to the timeout, for the node to reach this revision of the table.");

    private readonly ValueOption<string?> _maxStalenessOption = new(
        "--max-staleness", "DURATION", "See every write that was acknowledged more than this long ago, such as 50ms.");

    /// <param name="defaultText">The text that --help shows as the default of --consistency.</param>
    public ReadConsistencyOptions(Command command, CommonCliOptions common, string defaultText)
    {
        _consistencyOption = new("--consistency", "local|site|global",
            "local reads the node's own copy, which may lag. site sees every write that this site has acknowledged (linearizable). "
                + $"global sees every write acknowledged at any site, and needs the leader site. [default: {defaultText}]");
        _consistencyOption.AcceptOnlyFromAmong("local", "site", "global");
        foreach (Option option in (Option[])
        [
            _consistencyOption, _minRevisionOption, _maxStalenessOption, common.ForwardReadsFlag, common.SessionFileOption,
        ])
            command.Add(option);
    }

    /// <summary>Creates a read request with the table and the consistency options. The caller fills in the keys.</summary>
    public RangeRequest CreateRequest(CommandInvocation run, Consistency fallback)
    {
        Consistency consistency = run.Get(_consistencyOption) is { } text ? Enum.Parse<Consistency>(text, ignoreCase: true) : fallback;
        return new RangeRequest
        {
            Table = run.TableNameUtf8,
            Consistency = consistency,
            // Go Regatta ignores Consistency and understands only Linearizable.
            Linearizable = consistency != Consistency.Local,
            MinRevision = run.Get(_minRevisionOption),
            MaxStalenessMs = run.Get(_maxStalenessOption) is { } staleness
                ? (ulong)DurationArgument.Parse(staleness, _maxStalenessOption.Name, max: TimeSpan.FromDays(365)).TotalMilliseconds
                : 0,
        };
    }
}
