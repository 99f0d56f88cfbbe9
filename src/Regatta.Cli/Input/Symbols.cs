using System.CommandLine;

namespace Regatta.Cli.Input;

internal sealed class Flag : Option<bool>
{
    public Flag(string name, string description, params string[] aliases) : base(name, aliases) => Description = description;
}

internal sealed class ValueOption<T> : Option<T>
{
    public ValueOption(string name, string valueName, string description)
        : base(name) => (HelpName, Description) = (valueName, description);

    public ValueOption(string name, string valueName, string description, T defaultValue)
        : this(name, valueName, description) => DefaultValueFactory = _ => defaultValue;
}

/// <summary>
/// A command-line flag that configures a node. Flags marked as advanced appear in <c>--help-all</c> but not in <c>--help</c>.
/// </summary>
internal sealed class NodeConfigFlag(string name, string[] aliases) : Option<string?>(name, aliases)
{
    public required bool IsAdvanced { get; init; }
}

internal sealed class Positional<T> : Argument<T>
{
    public Positional(string name, string description) : base(name) => Description = description;
}
