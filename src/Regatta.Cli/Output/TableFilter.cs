using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1.Following.Types;

namespace Regatta.Cli.Output;

/// <summary>Leaves out drafts and rings, because people see them as parts of their staged table.</summary>
internal sealed class TableFilter(IEnumerable<string> names, bool showAll)
{
    // The lowest staleness at which the health check reports a table as lagging.
    private const ulong LaggingMs = 5000;

    private readonly HashSet<string> _names = [.. names];

    public bool Counts(string name) => showAll || name.Split('@') is not [var table, _] || !_names.Contains(table);

    /// <summary>A draft or ring is listed while it has a problem.</summary>
    public bool Lists(TableHealth table) => Counts(table.Name) || table is not
    {
        Fault: "",
        Leader: > 0,
        Following: null or { State: State.Following or State.CatchingUp, Reason: "", StalenessMs: <= LaggingMs },
    };
}
