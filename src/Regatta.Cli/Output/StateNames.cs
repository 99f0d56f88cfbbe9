using System.Text.Json;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Output;

/// <summary>
/// Converts states, such as a table's health, to the words that the CLI prints. The words contain no spaces, so that awk can split the
/// output into columns.
/// </summary>
internal static class StateNames
{
    public const string Ok = "ok";

    /// <summary>Returns the enum value in snake case, such as <c>catching_up</c>.</summary>
    public static string ToSnakeCase(Enum state) => JsonNamingPolicy.SnakeCaseLower.ConvertName(state.ToString());

    public static string Of(TableHealth table) => table switch
    {
        { Fault.Length: > 0 } => "unavailable",
        { Leader: 0 } => "no_leader",
        { Following: null } => Ok,
        { Following.State: Following.Types.State.Elsewhere } => "no_puller",
        _ => ToSnakeCase(table.Following.State),
    };
}
