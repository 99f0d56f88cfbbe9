using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary>The command-line options that <c>kv get</c> and <c>kv range</c> share, such as the limit and the read consistency.</summary>
internal sealed class ReadOptions
{
    private readonly ValueOption<long> _limit = new("--limit", "N", "Maximum number of keys; 0 means no limit.");
    private readonly Flag _keysOnly = new("--keys-only", "Print keys only.");
    private readonly Flag _countOnly = new("--count-only", "Print only the number of keys.");

    private readonly Flag _linearizable = new("--linearizable",
        "See every write that this site has acknowledged. By default, the node answers from its own copy, which may lag.");

    private readonly ValueOption<string> _consistency = new("--consistency", "local|site|global",
        "local reads the node's own copy. site is the same as --linearizable. global sees every write acknowledged at any site, "
            + "so a follower site has to ask the leader site.",
        defaultValue: "local");

    private readonly Flag _forward = new(
        "--forward", "Let the leader site answer if a follower site is too far behind for --session, --min-revision or --max-staleness.");

    private readonly ValueOption<ulong> _minRevision = new(
        "--min-revision", "REVISION", "Wait, up to the timeout, for the node to reach this revision of the table.");

    private readonly ValueOption<ulong> _revision = new("--revision", "REVISION",
        "Read the table as it was at this revision. Only tables with an etcd port keep earlier revisions.");

    private readonly ValueOption<string?> _maxStaleness = new(
        "--max-staleness", "DURATION", "See every write that was acknowledged more than this long ago, such as 50ms.");

    private readonly Option<long>[] _bounds =
    [
        Bound("--min-mod-revision", "Only keys last written at this revision or later."),
        Bound("--max-mod-revision", "Only keys last written at this revision or earlier."),
        Bound("--min-create-revision", "Only keys created at this revision or later."),
        Bound("--max-create-revision", "Only keys created at this revision or earlier."),
    ];

    public void AddTo(Command command)
    {
        _consistency.AcceptOnlyFromAmong("local", "site", "global");
        foreach (Option option in (Option[])
        [
            _limit, _keysOnly, _countOnly, _linearizable, _consistency, _revision, _minRevision, _maxStaleness, _forward, .. _bounds,
        ])
            command.Add(option);
        command.Validators.Add(result =>
        {
            if (result.GetValue(_keysOnly) && result.GetValue(_countOnly))
                result.AddError("--keys-only and --count-only exclude each other");
            if (result.GetValue(_linearizable) && result.GetValue(_consistency) == "local"
                && result.GetResult(_consistency) is { Implicit: false })
                result.AddError("--linearizable and --consistency local exclude each other");
        });
    }

    /// <summary>A client that tells the printer where each answer came from.</summary>
    public RegattaClient Connect(Invocation run, KeyValuePrinter printer) =>
        new(run.Connection with { ForwardReads = run.Get(_forward), Answered = printer.SetProvenance });

    public KeyValueParts View(Invocation run) => new(run.Get(_keysOnly), run.Get(_countOnly));

    public RangeRequest Request(Invocation run, KeySelection keys) => new()
    {
        Table = run.TableBytes,
        Key = keys.Key,
        RangeEnd = keys.RangeEnd,
        Limit = run.Get(_limit),
        KeysOnly = run.Get(_keysOnly),
        CountOnly = run.Get(_countOnly),
        Linearizable = run.Get(_linearizable),
        Consistency = ConsistencyOf(run.Get(_consistency)),
        Revision = run.Get(_revision),
        MinRevision = run.Get(_minRevision),
        MaxStalenessMs = run.Get(_maxStaleness) is { } most ? (ulong)Duration.Parse(most, "--max-staleness").TotalMilliseconds : 0,
        MinModRevision = run.Get(_bounds[0]),
        MaxModRevision = run.Get(_bounds[1]),
        MinCreateRevision = run.Get(_bounds[2]),
        MaxCreateRevision = run.Get(_bounds[3]),
    };

    private static Consistency ConsistencyOf(string text) => text switch
    {
        "site" => Consistency.Site,
        "global" => Consistency.Global,
        _ => Consistency.Local,
    };

    private static Option<long> Bound(string name, string description) => new(name) { Description = description, HelpName = "REVISION" };
}
