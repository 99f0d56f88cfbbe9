using System.ComponentModel;
using System.Net.Mime;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using System.Text.Json.Serialization.Metadata;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Generates /openapi.json from the <see cref="KvHttpRoutes"/> and the serializer's metadata, when it is first requested.
/// </summary>
internal sealed class OpenApiDocument
{
    private static readonly Lazy<string> CachedJson = new(static () => new OpenApiDocument().Build().ToString() + "\n");

    private readonly JsonObject _schemas = [];

    public static Task SendAsync(HttpContext http)
    {
        http.Response.ContentType = HttpBodies.JsonContentType;
        return HttpCompression.SendAsync(http, Encoding.UTF8.GetBytes(CachedJson.Value));
    }

    private static JsonObject ToJsonObject(params IEnumerable<(string Name, JsonNode? Value)> members) =>
        new(from member in members where member.Value is not null select KeyValuePair.Create(member.Name, member.Value));

    private static JsonObject ToJsonObject<T>(IEnumerable<T> items, Func<T, string> name, Func<T, JsonNode?> value) =>
        ToJsonObject(items.Select(item => (name(item), value(item))));

    private static JsonArray ToJsonArray(params IEnumerable<JsonNode> items) => new([.. items]);

    private static JsonObject BuildScalarSchema(string type, string? format = null) => ToJsonObject(("type", type), ("format", format));

    private JsonObject Build() => ToJsonObject(
        // Client generators support OpenAPI 3.0 better than later versions.
        ("openapi", "3.0.3"),
        ("info", ToJsonObject(("title", "Regatta"), ("version", "1"), ("description", "Read, write and watch keys over HTTP."))),
        // The server URL is relative to this document, because a proxy might serve the API under any path.
        ("servers", ToJsonArray(ToJsonObject(("url", ".")))),
        // In OpenAPI, an empty entry in the security list means that authentication is optional.
        ("security", ToJsonArray(ToJsonObject(("token", ToJsonArray())), ToJsonObject())),
        ("paths", ToJsonObject(
            KvHttpRoutes.All.GroupBy(static route => route.Path),
            static path => path.Key,
            path => ToJsonObject(path, static route => route.Verb.ToLowerInvariant(), BuildOperation))),
        ("components", ToJsonObject(
            ("schemas", _schemas), ("securitySchemes", ToJsonObject(("token", ToJsonObject(("type", "http"), ("scheme", "bearer"))))))));

    private JsonObject BuildOperation(KvHttpRoute route) => ToJsonObject(
        ("operationId", JsonNamingPolicy.CamelCase.ConvertName(route.Name)),
        ("summary", route.Summary),
        ("tags", ToJsonArray("kv")),
        ("parameters", ToJsonArray(route.Parameters.Select(DescribeParameter))),
        ("requestBody", route.HasBody ? ToJsonObject(("required", true), ("content", BuildContent(typeof(byte[])))) : null),
        ("responses", ToJsonObject(
            ("200", BuildResponse("Success.", route.ResponseType, route.ResponseHeaders)),
            ("304", route.Parameters.Contains(HttpParameter.IfNoneMatch)
                ? BuildResponse("Not modified.", null, route.ResponseHeaders)
                : null),
            ("404", BuildResponse("The table or the key does not exist.", typeof(Problem))),
            ("412", route.Parameters.Contains(HttpParameter.IfMatch)
                ? BuildResponse("The condition does not hold.", typeof(Problem))
                : null),
            ("default", BuildResponse("Any other error.", typeof(Problem))))));

    private JsonObject DescribeParameter(HttpParameter parameter) => ToJsonObject(
        ("name", parameter.Name),
        ("in", $"{parameter.Location}".ToLowerInvariant()),
        ("description", parameter.Description),
        ("required", parameter.IsRequired),
        ("schema", BuildSchema(parameter.Type)));

    private JsonObject BuildResponse(string description, Type? body, params HttpParameter[] headers) => ToJsonObject(
        ("description", description),
        ("headers", ToJsonObject(headers, static header => header.Name, header =>
            ToJsonObject(("description", header.Description), ("schema", BuildSchema(header.Type))))),
        ("content", body is null ? null : BuildContent(body)));

    private JsonObject BuildContent(Type body) =>
        ToJsonObject(GetMediaTypes(body), static type => type, _ => ToJsonObject(("schema", BuildSchema(body))));

    private static string[] GetMediaTypes(Type body)
    {
        if (body == typeof(byte[]))
            return [MediaTypeNames.Application.Octet, MediaTypeNames.Text.Plain];
        if (body == typeof(KeyEvent))
            return [MediaTypeNames.Text.EventStream];
        if (body == typeof(Problem))
            return [MediaTypeNames.Application.ProblemJson];
        return [HttpBodies.JsonContentType];
    }

    private JsonObject BuildSchema(Type type) => type switch
    {
        _ when type == typeof(string) || type == typeof(Utf8Text) => BuildScalarSchema("string"),
        _ when type == typeof(byte[]) => BuildScalarSchema("string", "binary"),
        _ when type == typeof(ReadOnlyMemory<byte>?) => BuildScalarSchema("string", "byte"),
        _ when type == typeof(int) => BuildScalarSchema("integer", "int32"),
        _ when type == typeof(long) => BuildScalarSchema("integer", "int64"),
        _ when type == typeof(bool) => BuildScalarSchema("boolean"),
        { IsEnum: true } =>
            ToJsonObject(
                ("type", "string"), ("enum", ToJsonArray(Enum.GetNames(type).Select(static name => (JsonNode)name.ToLowerInvariant())))),
        _ => BuildSchema(KvJson.RelaxedEscaping.Options.GetTypeInfo(type)),
    };

    private JsonObject BuildSchema(JsonTypeInfo type)
    {
        if (type.ElementType is { } element)
            return ToJsonObject(("type", "array"), ("items", BuildSchema(element)));
        _schemas[type.Type.Name] = ToJsonObject(
            ("type", "object"),
            ("required", ToJsonArray(from property in type.Properties where !property.IsGetNullable select (JsonNode)property.Name)),
            ("properties", ToJsonObject(type.Properties, static property => property.Name, BuildPropertySchema)));
        return ToJsonObject(("$ref", "#/components/schemas/" + type.Type.Name));
    }

    private JsonObject BuildPropertySchema(JsonPropertyInfo property)
    {
        JsonObject schema = BuildSchema(property.PropertyType);
        // OpenAPI 3.0 ignores fields next to $ref, so wrap the reference in allOf before adding the description.
        if (schema.ContainsKey("$ref"))
            schema = ToJsonObject(("allOf", ToJsonArray(schema)));
        object[] attributes = property.AttributeProvider!.GetCustomAttributes(inherit: false);
        schema["description"] = attributes.OfType<DescriptionAttribute>().Single().Description;
        return schema;
    }
}
