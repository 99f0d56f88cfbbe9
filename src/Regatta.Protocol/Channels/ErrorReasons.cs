namespace Regatta.Protocol.Channels;

/// <summary>The error reason codes that Regatta's own tools check for. docs/reference/api-errors.md lists all codes.</summary>
public static class ErrorReasons
{
    public const string DraftExists = "DRAFT_EXISTS";
    public const string NoHistory = "NO_HISTORY";
    public const string OtherDeployment = "OTHER_DEPLOYMENT";
    public const string RequestTooLarge = "REQUEST_TOO_LARGE";
    public const string TableNotFound = "TABLE_NOT_FOUND";
    public const string TableNotStaged = "TABLE_NOT_STAGED";
    public const string TableStaged = "TABLE_STAGED";
    public const string TablesTokenRefused = "TABLES_TOKEN_REFUSED";
    public const string TooLarge = "TOO_LARGE";
    public const string TooManyOperations = "TOO_MANY_OPERATIONS";
    public const string UnknownHistory = "UNKNOWN_HISTORY";
    public const string UnknownMethod = "UNKNOWN_METHOD";
}
