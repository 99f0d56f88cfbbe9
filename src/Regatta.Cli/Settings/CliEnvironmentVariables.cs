namespace Regatta.Cli.Settings;

/// <summary>The environment variables that configure the CLI itself, as opposed to those that set node options.</summary>
internal static class CliEnvironmentVariables
{
    /// <summary>
    /// The variables that select a target or a credential, and so must not be empty. Each has the option that overrides it, if any.
    /// </summary>
    public static readonly IReadOnlyDictionary<string, string?> NonEmpty = new Dictionary<string, string?>(StringComparer.Ordinal)
    {
        ["REGATTA_ENDPOINTS"] = "--endpoints",
        ["REGATTA_TABLE"] = "--table",
        ["REGATTA_TOKEN"] = "--token",
        ["REGATTA_TOKEN_FILE"] = "--token-file",
        ["REGATTA_CONTEXT"] = "--context",
        ["REGATTA_CERT"] = "--cert",
        ["REGATTA_KEY"] = "--key",
        ["REGATTA_CACERT"] = "--cacert",
        ["REGATTA_CONFIG"] = "--config",
        [DevManifest.DirectoryEnvVar] = null,
    };

    public static readonly IReadOnlyList<string> All = [.. NonEmpty.Keys, "REGATTA_TIMEOUT", "NO_COLOR"];
}
