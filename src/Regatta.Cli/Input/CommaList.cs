namespace Regatta.Cli.Input;

/// <summary>Splits a comma-separated argument, such as <c>--tables a,b</c>.</summary>
internal static class CommaList
{
    public static string[] Split(string text) => text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries);
}
