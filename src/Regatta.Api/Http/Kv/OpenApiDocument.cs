using System.ComponentModel;
using System.Net.Mime;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using System.Text.Json.Serialization.Metadata;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Http.Kv;

/// <summary>Generates /openapi.json from the <see cref="Routes"/> and the serializer's metadata, when it is first requested.</summary>
internal sealed class OpenApiDocument
{
    private static readonly Lazy<string> Text = new(static () => new OpenApiDocument().Build().ToString() + "\n");

    private readonly JsonObject _schemas = [];

    public static Task SendAsync(HttpContext http)
    {
        http.Response.ContentType = HttpBodies.Json;
        return HttpCompression.SendAsync(http, Encoding.UTF8.GetBytes(Text.Value));
    }

    private static JsonObject Map(params IEnumerable<(string Name, JsonNode? Value)> members) =>
        new(from member in members where member.Value is not null select KeyValuePair.Create(member.Name, member.Value));

    private static JsonObject Map<T>(IEnumerable<T> items, Func<T, string> name, Func<T, JsonNode?> value) =>
        Map(items.Select(item => (name(item), value(item))));

    private static JsonArray List(params IEnumerable<JsonNode> items) => new([.. items]);

    private static JsonObject Scalar(string type, string? format = null) => Map(("type", type), ("format", format));

    private JsonObject Build() => Map(
        // Client generators support OpenAPI 3.0 better than later versions.
        ("openapi", "3.0.3"),
        ("info", Map(("title", "Regatta"), ("version", "1"), ("description", "Read, write and watch keys over HTTP."))),
        // The server URL is relative to this document, because a proxy might serve the API under any path.
        ("servers", List(Map(("url", ".")))),
        // In OpenAPI, an empty entry in the security list means that authentication is optional.
        ("security", List(Map(("token", List())), Map())),
        ("paths", Map(
            Routes.All.GroupBy(static route => route.Path),
            static path => path.Key,
            path => Map(path, static route => route.Verb.ToLowerInvariant(), Operation))),
        ("components", Map(("schemas", _schemas), ("securitySchemes", Map(("token", Map(("type", "http"), ("scheme", "bearer"))))))));

    private JsonObject Operation(Route route) => Map(
        ("operationId", JsonNamingPolicy.CamelCase.ConvertName(route.Name)),
        ("summary", route.Summary),
        ("tags", List("kv")),
        ("parameters", List(route.Parameters.Select(Input))),
        ("requestBody", route.HasBody ? Map(("required", true), ("content", Content(typeof(byte[])))) : null),
        ("responses", Map(
            ("200", Response("Success.", route.Returns, route.ResponseHeaders)),
            ("304", route.Parameters.Contains(Parameter.IfNoneMatch) ? Response("Not modified.", null, route.ResponseHeaders) : null),
            ("404", Response("The table or the key does not exist.", typeof(Problem))),
            ("412", route.Parameters.Contains(Parameter.IfMatch) ? Response("The condition does not hold.", typeof(Problem)) : null),
            ("default", Response("Any other error.", typeof(Problem))))));

    private JsonObject Input(Parameter parameter) => Map(
        ("name", parameter.Name),
        ("in", $"{parameter.In}".ToLowerInvariant()),
        ("description", parameter.Description),
        ("required", parameter.IsRequired),
        ("schema", Schema(parameter.Type)));

    private JsonObject Response(string description, Type? body, params Parameter[] headers) => Map(
        ("description", description),
        ("headers", Map(headers, static one => one.Name, one => Map(("description", one.Description), ("schema", Schema(one.Type))))),
        ("content", body is null ? null : Content(body)));

    private JsonObject Content(Type body)
    {
        string[] types = body == typeof(byte[]) ? [MediaTypeNames.Application.Octet, MediaTypeNames.Text.Plain]
            : body == typeof(KeyEvent) ? [MediaTypeNames.Text.EventStream]
            : body == typeof(Problem) ? [MediaTypeNames.Application.ProblemJson]
            : [HttpBodies.Json];
        return Map(types, static type => type, _ => Map(("schema", Schema(body))));
    }

    private JsonObject Schema(Type type) => type switch
    {
        _ when type == typeof(string) || type == typeof(Utf8Text) => Scalar("string"),
        _ when type == typeof(byte[]) => Scalar("string", "binary"),
        _ when type == typeof(ReadOnlyMemory<byte>?) => Scalar("string", "byte"),
        _ when type == typeof(int) => Scalar("integer", "int32"),
        _ when type == typeof(long) => Scalar("integer", "int64"),
        _ when type == typeof(bool) => Scalar("boolean"),
        { IsEnum: true } =>
            Map(("type", "string"), ("enum", List(Enum.GetNames(type).Select(static one => (JsonNode)one.ToLowerInvariant())))),
        _ => Schema(KvJson.Readable.Options.GetTypeInfo(type)),
    };

    private JsonObject Schema(JsonTypeInfo type)
    {
        if (type.ElementType is { } element)
            return Map(("type", "array"), ("items", Schema(element)));
        _schemas[type.Type.Name] = Map(
            ("type", "object"),
            ("required", List(from property in type.Properties where !property.IsGetNullable select (JsonNode)property.Name)),
            ("properties", Map(type.Properties, static property => property.Name, Property)));
        return Map(("$ref", "#/components/schemas/" + type.Type.Name));
    }

    private JsonObject Property(JsonPropertyInfo property)
    {
        JsonObject schema = Schema(property.PropertyType);
        // OpenAPI 3.0 ignores fields next to $ref, so wrap the reference in allOf before adding the description.
        if (schema.ContainsKey("$ref"))
            schema = Map(("allOf", List(schema)));
        object[] attributes = property.AttributeProvider!.GetCustomAttributes(inherit: false);
        schema["description"] = attributes.OfType<DescriptionAttribute>().Single().Description;
        return schema;
    }
}
