namespace Regatta.Cli.Settings;

/// <summary>The environment variables that configure the CLI itself, as opposed to those that set node options.</summary>
internal static class ClientVariables
{
    public static readonly IReadOnlyList<(string Variable, string Meaning)> All =
    [
        ("REGATTA_ENDPOINTS", "default of --endpoints"),
        ("REGATTA_TABLE", "default of --table"),
        ("REGATTA_TIMEOUT", "default of --timeout"),
        ("REGATTA_TOKEN", "default of --token"),
        ("REGATTA_TOKEN_FILE", "default of --token-file"),
        ("REGATTA_CONTEXT", "default of --context"),
        ("REGATTA_CERT", "default of --cert"),
        ("REGATTA_KEY", "default of --key"),
        ("REGATTA_CACERT", "default of --cacert"),
        ("REGATTA_CONFIG", "default of --config (`regatta leader`)"),
        ("NO_COLOR", "when set: no colours in the progress bar. There are none elsewhere"),
    ];
}
