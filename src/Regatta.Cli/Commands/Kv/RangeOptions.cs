using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

/// <summary>The options of <c>kv get</c> that filter and shorten its result.</summary>
internal sealed class RangeOptions
{
    private readonly ValueOption<long> _limit = new("--limit", "N", "Maximum number of keys; 0 means no limit.");
    private readonly Flag _keysOnly = new("--keys-only", "Print keys only.");
    private readonly Flag _countOnly = new("--count-only", "Print only the number of keys.");

    private readonly ValueOption<ulong> _revision = new("--revision", "REVISION",
        "Read the table as it was at this revision. Only tables with an etcd port keep earlier revisions.");

    private readonly Option<long>[] _bounds =
    [
        Bound("--min-mod-revision", "Only keys last written at this revision or later."),
        Bound("--max-mod-revision", "Only keys last written at this revision or earlier."),
        Bound("--min-create-revision", "Only keys created at this revision or later."),
        Bound("--max-create-revision", "Only keys created at this revision or earlier."),
    ];

    public RangeOptions(Command command)
    {
        foreach (Option option in (Option[])[_limit, _keysOnly, _countOnly, _revision, .. _bounds])
            command.Add(option);
        command.Validators.Add(result =>
        {
            if (result.GetValue(_keysOnly) && result.GetValue(_countOnly))
                result.AddError("--keys-only and --count-only cannot be combined");
        });
    }

    public KeyValueParts View(Invocation run) => new(run.Get(_keysOnly), run.Get(_countOnly));

    public RangeRequest Request(Invocation run, KeySelection keys, RangeRequest read) => new(read)
    {
        Key = keys.Key,
        RangeEnd = keys.RangeEnd,
        Limit = run.Get(_limit),
        KeysOnly = run.Get(_keysOnly),
        CountOnly = run.Get(_countOnly),
        Revision = run.Get(_revision),
        MinModRevision = run.Get(_bounds[0]),
        MaxModRevision = run.Get(_bounds[1]),
        MinCreateRevision = run.Get(_bounds[2]),
        MaxCreateRevision = run.Get(_bounds[3]),
    };

    private static Option<long> Bound(string name, string description) => new(name) { Description = description, HelpName = "REVISION" };
}
