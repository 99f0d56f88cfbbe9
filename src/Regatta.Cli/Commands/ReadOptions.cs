using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands;

/// <summary>The options that say how fresh a read must be. Every command that reads the current keys has them.</summary>
internal sealed class ReadOptions
{
    private readonly ValueOption<string?> _consistency;

    private readonly ValueOption<ulong> _minRevision = new(
        "--min-revision", "REVISION", "Wait, up to the timeout, for the node to reach this revision of the table.");

    private readonly ValueOption<string?> _maxStaleness = new(
        "--max-staleness", "DURATION", "See every write that was acknowledged more than this long ago, such as 50ms.");

    /// <param name="defaultText">The text that --help shows as the default of --consistency.</param>
    public ReadOptions(Command command, CommonOptions common, string defaultText)
    {
        _consistency = new("--consistency", "local|site|global",
            "local reads the node's own copy, which may lag. site sees every write that this site has acknowledged (linearizable). "
                + $"global sees every write acknowledged at any site, and needs the leader site. [default: {defaultText}]");
        _consistency.AcceptOnlyFromAmong("local", "site", "global");
        foreach (Option option in (Option[])[_consistency, _minRevision, _maxStaleness, common.Forward, common.Session])
            command.Add(option);
    }

    /// <summary>Creates a read request with the table and the consistency options. The caller fills in the keys.</summary>
    public RangeRequest Request(Invocation run, Consistency otherwise)
    {
        Consistency consistency = run.Get(_consistency) is { } text ? Enum.Parse<Consistency>(text, ignoreCase: true) : otherwise;
        return new RangeRequest
        {
            Table = run.TableBytes,
            Consistency = consistency,
            // Go Regatta ignores Consistency and understands only Linearizable.
            Linearizable = consistency != Consistency.Local,
            MinRevision = run.Get(_minRevision),
            MaxStalenessMs = run.Get(_maxStaleness) is { } most ? (ulong)Duration.Parse(most, _maxStaleness.Name).TotalMilliseconds : 0,
        };
    }
}
