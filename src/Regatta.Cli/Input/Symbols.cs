using System.CommandLine;

namespace Regatta.Cli.Input;

/// <summary>An option without a value, such as <c>--force</c>.</summary>
internal sealed class Flag : Option<bool>
{
    public Flag(string name, string description, params string[] aliases) : base(name, aliases) => Description = description;
}

/// <summary>An option with a value, such as <c>--keep COUNT</c>.</summary>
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
internal sealed class NodeFlag(string name, string[] aliases) : Option<string?>(name, aliases)
{
    public required bool IsAdvanced { get; init; }
}

/// <summary>A positional argument, such as <c>KEY</c>.</summary>
internal sealed class Positional<T> : Argument<T>
{
    public Positional(string name, string description) : base(name) => Description = description;
}
