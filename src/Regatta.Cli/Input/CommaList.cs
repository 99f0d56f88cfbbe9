namespace Regatta.Cli.Input;

/// <summary>Arguments that list several names, such as <c>--tables a,b</c>.</summary>
internal static class CommaList
{
    public static string[] Split(string text) => text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries);
}
