using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

internal static class CommaList
{
    /// <param name="text">The list. It is empty for an option that was not given.</param>
    /// <exception cref="CommandException">An element is empty, as in <c>eu,$UNSET</c>.</exception>
    public static string[] Split(string text)
    {
        if (text.Length == 0)
            return [];
        if (HasEmptyElement(text))
            throw CommandException.UsageError($"the list '{text}' has an empty element", EmptyValueCheck.Hint);
        return text.Split(',', StringSplitOptions.TrimEntries);
    }

    public static bool HasEmptyElement(string text) => text.Split(',', StringSplitOptions.TrimEntries).Contains("");
}
