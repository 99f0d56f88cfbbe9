using System.Text.Json;
using Json.Schema;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>
/// Evaluates the <c>minLength</c> or <c>maxLength</c> in <see cref="KeywordData.Value"/>. JSON Schema counts code points. JsonSchema.Net
/// counts graphemes, so it would let any number of combining marks pass.
/// </summary>
internal sealed class StringLengthKeyword : IKeywordHandler
{
    public string Name => "stringLength";

    public object? ValidateKeywordValue(JsonElement value) => null;

    public void BuildSubschemas(KeywordData keyword, BuildContext context)
    {
    }

    public KeywordEvaluation Evaluate(KeywordData keyword, EvaluationContext context)
    {
        if (context.Instance.ValueKind != JsonValueKind.String)
            return KeywordEvaluation.Ignore;
        KeywordData original = (KeywordData)keyword.Value!;
        bool isMinimum = original.Handler.Name == "minLength";
        int length = context.Instance.GetString()!.EnumerateRunes().Count();
        bool isValid = isMinimum ? length >= original.RawValue.GetDouble() : length <= original.RawValue.GetDouble();
        string bound = isMinimum ? "least" : "most";
        return new KeywordEvaluation
        {
            Keyword = original.Handler.Name,
            IsValid = isValid,
            Error = isValid ? null : $"Value should be at {bound} {original.RawValue} characters",
        };
    }
}
