namespace Regatta.Toxiproxy.Server

type internal ApiError = { Message: string; Status: int }

module internal ApiError =
    let badBody reason = { Message = $"bad request body: {reason}"; Status = 400 }
    let missingField what = { Message = $"missing required field: {what}"; Status = 400 }
    let invalidStream = { Message = "stream was invalid, can be either upstream or downstream"; Status = 400 }
    let invalidToxicType = { Message = "invalid toxic type"; Status = 400 }
    let proxyNotFound = { Message = "proxy not found"; Status = 404 }
    let toxicNotFound = { Message = "toxic not found"; Status = 404 }
    let proxyAlreadyExists = { Message = "proxy already exists"; Status = 409 }
    let toxicAlreadyExists = { Message = "toxic already exists"; Status = 409 }
    let cannotListen reason = { Message = reason; Status = 500 }
