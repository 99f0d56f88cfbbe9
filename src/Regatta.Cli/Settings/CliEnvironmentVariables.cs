namespace Regatta.Cli.Settings;

/// <summary>The environment variables that configure the CLI itself, as opposed to those that set node options.</summary>
internal static class CliEnvironmentVariables
{
    public static readonly IReadOnlyList<string> All =
    [
        "REGATTA_ENDPOINTS",
        "REGATTA_TABLE",
        "REGATTA_TIMEOUT",
        "REGATTA_TOKEN",
        "REGATTA_TOKEN_FILE",
        "REGATTA_CONTEXT",
        "REGATTA_CERT",
        "REGATTA_KEY",
        "REGATTA_CACERT",
        "REGATTA_CONFIG",
        DevManifest.DirectoryEnvVar,
        "NO_COLOR",
    ];
}
