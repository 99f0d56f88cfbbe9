using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal sealed class RangeOptions
{
    private readonly ValueOption<long> _limitOption = new("--limit", "N", "Maximum number of keys; 0 means no limit.");
    private readonly Flag _keysOnlyFlag = new("--keys-only", "Print keys only.");
    private readonly Flag _countOnlyFlag = new("--count-only", "Print only the number of keys.");

    private readonly ValueOption<ulong> _revisionOption = CreateRevisionOption();

    private readonly ValueOption<long>[] _revisionFilters =
    [
        new("--min-mod-revision", "REVISION", "Only keys last written at this revision or later."),
        new("--max-mod-revision", "REVISION", "Only keys last written at this revision or earlier."),
        new("--min-create-revision", "REVISION", "Only keys created at this revision or later."),
        new("--max-create-revision", "REVISION", "Only keys created at this revision or earlier."),
    ];

    public RangeOptions(Command command)
    {
        foreach (Option option in (Option[])[_limitOption, _keysOnlyFlag, _countOnlyFlag, _revisionOption, .. _revisionFilters])
            command.Add(option);
        command.Validators.Add(result =>
        {
            if (result.GetValue(_keysOnlyFlag) && result.GetValue(_countOnlyFlag))
                result.AddError("--keys-only and --count-only cannot be combined");
        });
    }

    public static ValueOption<ulong> CreateRevisionOption() => new("--revision", "REVISION", "Read the table as it was at this revision.");

    public RangePrintMode GetPrintMode(CommandInvocation run) => new(run.Get(_keysOnlyFlag), run.Get(_countOnlyFlag));

    public RangeRequest CreateRequest(CommandInvocation run, KeySelection keys, RangeRequest template) => new(template)
    {
        Key = keys.Key,
        RangeEnd = keys.RangeEnd,
        Limit = run.Get(_limitOption),
        KeysOnly = run.Get(_keysOnlyFlag),
        CountOnly = run.Get(_countOnlyFlag),
        Revision = run.Get(_revisionOption),
        MinModRevision = run.Get(_revisionFilters[0]),
        MaxModRevision = run.Get(_revisionFilters[1]),
        MinCreateRevision = run.Get(_revisionFilters[2]),
        MaxCreateRevision = run.Get(_revisionFilters[3]),
    };
}
