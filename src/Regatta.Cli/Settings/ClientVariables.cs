namespace Regatta.Cli.Settings;

/// <summary>The environment variables that configure the CLI itself, as opposed to those that set node options.</summary>
internal static class ClientVariables
{
    public static readonly IReadOnlyList<(string Variable, string Meaning)> All =
    [
        ("REGATTA_ENDPOINTS", "Default for --endpoints"),
        ("REGATTA_TABLE", "Default for --table"),
        ("REGATTA_TIMEOUT", "Default for --timeout"),
        ("REGATTA_TOKEN", "Default for --token"),
        ("REGATTA_TOKEN_FILE", "Default for --token-file"),
        ("REGATTA_CONTEXT", "Default for --context"),
        ("REGATTA_CERT", "Default for --cert"),
        ("REGATTA_KEY", "Default for --key"),
        ("REGATTA_CACERT", "Default for --cacert"),
        ("REGATTA_CONFIG", "Default for --config (`regatta leader`)"),
        (DevManifest.Variable, "Default for --data-dir (`regatta dev`), and where the contexts dev-NAME are looked up"),
        ("NO_COLOR", "If set, disables coloured output"),
    ];
}
