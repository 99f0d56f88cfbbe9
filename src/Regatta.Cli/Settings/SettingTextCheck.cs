using Regatta.Node.Options;
using Regatta.Protocol;

namespace Regatta.Cli.Settings;

/// <summary>Refuses a node's option that would not mean what was typed. See <see cref="TypedText"/>.</summary>
internal static class SettingTextCheck
{
    /// <returns>An error message that names the option, or null.</returns>
    public static string? FindProblem(RawNodeSetting setting)
    {
        (OptionDefinition option, string text) = (OptionCatalog.Find(setting.Name)!, setting.Text);
        string? problem = option switch
        {
            // Docker and systemd take a comment at the end of a line for part of the value.
            { IsSecret: false } when setting.IsVariable && text.Contains(" #", StringComparison.Ordinal) =>
                "ends with a comment, which would become part of the value; move it to its own line",
            { IsPath: true } => TypedText.FindPathProblem(text),
            // A join token is trimmed, and so are the elements of a list.
            { Type: "text", Name: not "join" } => TypedText.FindLineProblem(text),
            _ => TypedText.FindProblem(text),
        };
        return problem is null ? null : $"{option.Name} {problem}";
    }

    /// <summary>For a value that its option has refused: the cause, if that cannot be seen in the value.</summary>
    public static string? FindHiddenCause(OptionDefinition option, string text) =>
        TypedText.FindLineProblem(text) is { } problem ? $"{option.Name} {problem}" : null;
}
