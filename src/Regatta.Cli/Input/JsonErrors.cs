using System.Text.Json;

namespace Regatta.Cli.Input;

/// <summary>Rewords the errors of the JSON parser, which are written for programmers.</summary>
internal static class JsonErrors
{
    private static readonly (string Part, string Problem)[] Plain =
    [
        ("trailing comma", "remove the comma before the closing bracket"),
        ("does not contain any JSON tokens", "it is empty"),
        ("Expected depth to be zero", "a closing ] or } is missing"),
        ("maximum configured depth", "the nesting is too deep"),
        ("could not be converted", "a value has the wrong type"),
        ("missing required properties", "a required field is missing"),
    ];

    /// <summary>Omits the parser's position, which counts lines from 0. Other exceptions keep their message.</summary>
    public static string Describe(Exception e) => e is not JsonException ? e.Message
        : Plain.FirstOrDefault(one => e.Message.Contains(one.Part, StringComparison.Ordinal)).Problem
            ?? e.Message.Split([" Path: ", " LineNumber: "], StringSplitOptions.None)[0];
}
